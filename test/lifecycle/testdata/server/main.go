// Server is one part of the application of package lifecycle, as an ordinary server on $SOCKET.
package main

import (
	"log"
	"net"
	"os"

	"github.com/onelease/onelease/test/lifecycle"
)

func main() {
	ln, err := net.Listen("unix", os.Getenv("SOCKET"))
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(lifecycle.ServePart(ln, os.Args[1], "subject"))
}
