// Plugin is the application of package lifecycle as a plugin.
package main

import (
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/lifecycle"
)

func main() { backend.Serve(lifecycle.Application("subject")) }
