// Server is the application of package stops as an ordinary server.
package main

import (
	"log"

	"github.com/onelease/onelease/test/stops"
)

func main() {
	if err := stops.ServeSocket(); err != nil {
		log.Fatal(err)
	}
}
