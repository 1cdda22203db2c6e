// Command echo is a plugin that echoes streams and datagrams. Onelease starts it:
//
//	go build ./plugins/echo/cmd/echo
//	onelease simnet --plugin ./echo
//
// examples/echo shows the same kind of service in a standalone program.
package main

import (
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/plugins/echo"
)

func main() { backend.Serve(&echo.Service{}) }
