// Command hello serves the files of the directory public on I2P. It brings its own router:
// nothing else has to run.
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
	node, err := onelease.Start(onelease.Config{Dir: "site", OwnRouter: true}) // Dir keeps the keys
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("http://" + node.Destination().Base32())
	site := backend.HTTP(80, http.FileServer(http.Dir("public"))) // unlike http.Serve, it hides your clock
	log.Fatal(site.Serve(context.Background(), node))
}
