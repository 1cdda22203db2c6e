// Command minimal is the shortest I2P site. Try it on a private network, with each command in its own
// terminal, and with the address that it prints:
//
//	onelease simnet --network network.toml --http-proxy 127.0.0.1:4444
//	go run ./examples/minimal
//	curl -x http://127.0.0.1:4444 http://zrtm...htq.b32.i2p/
//	Hello, I2P
//
// Visitors can find it a few seconds after its start. Ctrl-C ends it immediately. The example hello
// also waits until it is ready, and lets open requests finish.
package main

import (
	"fmt"
	"log"
	"net/http"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
)

func hello(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "Hello, I2P") }

func main() {
	site := backend.HTTP(0, http.HandlerFunc(hello)) // port 0 serves every port
	node, err := onelease.Start(onelease.Config{Dir: "site", Service: site, OwnRouter: true, Network: "network.toml"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("http://" + node.Address())
	<-node.Done() // the node has failed
	log.Fatal(node.Close())
}
