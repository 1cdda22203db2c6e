// Command hello serves the files in the directory "public" on I2P. It embeds a router, which joins
// the private network created by "onelease simnet --network network.toml". If Network is empty, the
// router joins the public network.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/plugins/site"
)

func main() {
	node, err := onelease.Start(onelease.Config{Dir: "site", OwnRouter: true, Network: "network.toml"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("http://" + node.Address())
	files := &site.Service{Root: "public"} // unlike http.FileServer, it hides your clock and file times
	log.Fatal(files.Serve(context.Background(), node))
}
