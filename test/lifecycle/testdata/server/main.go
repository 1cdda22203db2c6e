// Server is one part of the application of package lifecycle, as an ordinary server.
//
//	server I2P-PORT TARGET VERSION
package main

import (
	"log"
	"net"
	"os"

	"github.com/onelease/onelease/plugins/runner"
	"github.com/onelease/onelease/test/lifecycle"
)

func main() {
	target := runner.ParseTarget(os.Args[2])
	ln, err := net.Listen(target.Network, target.Address)
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(lifecycle.ServePart(ln, os.Args[1], "subject"))
}
