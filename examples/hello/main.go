// Command hello is a complete I2P site. Try it on a private network, with each command in its own
// terminal, and with the address that it prints:
//
//	onelease simnet --network network.toml --http-proxy 127.0.0.1:4444
//	go run ./examples/hello
//	curl -x http://127.0.0.1:4444 http://zrtm...htq.b32.i2p/
//	Hello, I2P
//
// The directory "site" keeps its keys. For the public network, replace OwnRouter and Network with Routers
// that name your i2pd: see docs/go-api.md.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os/signal"
	"syscall"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
)

func hello(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "Hello, I2P") }

// wait returns at a signal, or when the node has failed.
func wait(ctx context.Context, node *onelease.Node) {
	select {
	case <-ctx.Done():
	case <-node.Done():
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)                     // a second Ctrl-C exits immediately
	site := backend.HTTP(0, http.HandlerFunc(hello)) // port 0 serves every port
	node, err := onelease.Start(onelease.Config{Dir: "site", Service: site, OwnRouter: true, Network: "network.toml"})
	if err != nil {
		log.Fatal(err)
	}
	if node.Ready(ctx) == nil { // otherwise Close returns any failure
		fmt.Println("http://" + node.Address())
		wait(ctx, node)
	}
	if err := node.Close(); err != nil && !errors.Is(err, onelease.ErrPatience) { // a cut request is no failure
		log.Fatal(err)
	}
}
