package onelease_test

import (
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/embedded"
)

// This site runs on simulated routers. A real site also sets Dir, and either Routers or OwnRouter.
func Example() {
	network := embedded.Start(embedded.Config{})
	defer network.Close()

	hello := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "Hello, I2P")
	})
	node, err := onelease.Start(onelease.Config{
		Routers: network.Routers(),
		Service: backend.HTTP(80, hello),
		Logger:  slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	visitor := network.Remote().Client()
	defer visitor.CloseIdleConnections()
	response, err := visitor.Get("http://" + node.Destination().Base32())
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(string(page))
	// Output: Hello, I2P
}
