// Idle is a plugin that opens no port for streams. It does what $DOES says: "dial", "look up", "datagrams" or nothing.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/onelease/onelease/backend"
)

func main() { backend.Serve(backend.ServiceFunc(serve)) }

func serve(ctx context.Context, node backend.Node) error {
	fmt.Println("waiting for the database")

	switch os.Getenv("DOES") {
	case "dial":
		node.DialContext(ctx, "tcp", "unknown.i2p:80")
	case "look up":
		node.Lookup(ctx, "unknown.i2p")
	case "datagrams":
		if _, err := node.ListenPacket(backend.Datagram, 7); err != nil {
			return err
		}
	}

	<-ctx.Done()
	return nil
}
