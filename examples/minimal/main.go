// Command minimal is the shortest I2P site. Try it on a private network, with each command in its own
// terminal, and with the address that it prints:
//
//	onelease simnet --network network.toml --http-proxy 127.0.0.1:4444
//	go run ./examples/minimal
//	curl -x http://127.0.0.1:4444 http://zrtm...htq.b32.i2p/
//	Hello, I2P
//
// Visitors can find it a few seconds after its start. The example hello waits for that before it
// prints the address.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os/signal"
	"syscall"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
)

func hello(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "Hello, I2P") }

var site = backend.HTTP(0, http.HandlerFunc(hello)) // port 0 serves every port

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C exits immediately
	node, err := onelease.Start(onelease.Config{Dir: "site", Service: site, OwnRouter: true, Network: "network.toml"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("http://" + node.Address())
	select {
	case <-ctx.Done():
	case <-node.Done(): // the node has failed
	}
	if err := node.Close(); err != nil { // open responses finish first
		log.Fatal(err)
	}
}
