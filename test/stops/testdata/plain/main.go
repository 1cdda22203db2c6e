// Plain is the application of package stops as a plugin that ends in http.Serve.
package main

import (
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/stops"
)

func main() { backend.Serve(backend.ServiceFunc(stops.ServePlain)) }
