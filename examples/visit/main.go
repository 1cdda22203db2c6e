// Command visit prints the I2P page whose URL is given as its argument. It runs on the
// private network described by network.toml:
//
//	go run ./examples/visit http://....b32.i2p/
package main

import (
	"io"
	"log"
	"net/http"
	"os"

	"github.com/onelease/onelease"
)

func main() {
	node, err := onelease.Start(onelease.Config{Dir: "visitor", OwnRouter: true, Network: "network.toml"})
	if err != nil {
		log.Fatal(err)
	}
	client := http.Client{Transport: &http.Transport{DialContext: node.DialContext}}
	page, err := client.Get(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	io.Copy(os.Stdout, page.Body)
}

// init checks the arguments before main starts a router.
func init() {
	if len(os.Args) != 2 {
		log.Fatal("usage: visit http://....b32.i2p/")
	}
}
