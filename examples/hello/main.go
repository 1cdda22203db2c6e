// Command hello serves the files in the directory "public" on I2P. It embeds a router, which joins
// the private network created by "onelease simnet --network network.toml". If Network is empty, the
// router joins the public network.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
)

func main() {
	node, err := onelease.Start(onelease.Config{Dir: "site", OwnRouter: true, Network: "network.toml"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("http://" + node.Destination().Base32())
	site := backend.HTTP(80, http.FileServer(http.Dir("public"))) // unlike http.Serve, it hides your clock
	log.Fatal(site.Serve(context.Background(), node))
}
