// Command hello serves the files in the directory "public" on I2P. It runs behind the i2pd whose data
// directory is "edge", which "onelease simnet --edge edge" prepares for a private network.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/plugins/site"
)

func main() {
	node, err := onelease.Start(onelease.Config{Dir: "site", Routers: []onelease.Router{{Name: "a", Edge: "edge"}}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("http://" + node.Address())
	files := &site.Service{Root: "public"} // unlike http.FileServer, it hides your clock and file times
	log.Fatal(files.Serve(context.Background(), node))
}
