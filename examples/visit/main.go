// Command visit dials an I2P site, and prints a page. Try it on a private network, with each command in
// its own terminal, and with the address that hello prints:
//
//	onelease simnet --network network.toml
//	go run ./examples/hello
//	go run ./examples/visit http://zrtm...htq.b32.i2p/
//	Hello, I2P
package main

import (
	"io"
	"log"
	"os"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: visit http://....b32.i2p/")
	}
	if err := visit(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func visit(url string) error {
	node, err := onelease.Start(onelease.Config{Dir: "visitor", OwnRouter: true, Network: "network.toml"})
	if err != nil {
		return err
	}
	defer node.Close()

	page, err := backend.HTTPClient(node).Get(url)
	if err != nil {
		return err
	}
	defer page.Body.Close()
	_, err = io.Copy(os.Stdout, page.Body)
	return err
}
