package controlplane_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/embedded"
)

// This example serves a site with three balancers on an embedded network, and kills the leader. In
// production each balancer is a separate process that runs "onelease balancer" or calls
// controlplane.Start.
func Example() {
	ctx, quiet := context.Background(), slog.New(slog.DiscardHandler)
	dir, err := os.MkdirTemp("", "cluster")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	keys, err := i2p.GenerateKeys()
	if err != nil {
		log.Fatal(err)
	}
	balancers, err := controlplane.StartLocal(ctx, controlplane.LocalConfig{Dir: dir, Balancers: 3, Keys: keys, Logger: quiet})
	if err != nil {
		log.Fatal(err)
	}
	defer balancers.Close()

	network := embedded.Start(embedded.Config{})
	defer network.Close()
	hello := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "hello") })
	spec, err := assembly.SpecOf(&onelease.Config{Keys: keys, Routers: network.Routers(), Service: backend.HTTP(0, hello), Logger: quiet})
	if err != nil {
		log.Fatal(err)
	}
	spec.Balancers = balancers
	site, err := assembly.Start(spec)
	if err != nil {
		log.Fatal(err)
	}
	defer site.Close()

	visitor := network.Remote().Client()
	visit := func() {
		response, err := visitor.Get("http://" + keys.Destination.Base32())
		if err != nil {
			log.Fatal(err)
		}
		defer response.Body.Close()
		io.Copy(os.Stdout, response.Body)
	}
	visit()
	if leader := balancers.Leader(); leader != nil {
		leader.Kill()
	}
	visit()
	// Output:
	// hello
	// hello
}
