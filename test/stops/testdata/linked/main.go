// Linked is the application of package stops as a machine.
//
//	linked DIR KEYS NETWORK ADDRESS IS-PLAIN
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/machine"
	"github.com/onelease/onelease/test/stops"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	keys, err := i2p.ReadKeyFile(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}

	config := onelease.Config{
		Dir:                 os.Args[1],
		Keys:                keys,
		Routers:             []onelease.Router{{Name: "a", Own: new(onelease.OwnRouter)}},
		Policy:              balancer.Policy{Hops: 1, Tunnels: 2},
		AllowShorterTunnels: true,
		Service:             backend.ServiceFunc(stops.Serve),
	}
	if os.Args[5] == "true" {
		config.Service = backend.ServiceFunc(stops.ServePlain)
	}
	config.Routers[0].Own.Config.Network, err = router.ReadNetwork(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}

	err = machine.Run(ctx, config, machine.Options{Address: os.Args[4]})
	if err != nil && !errors.Is(err, onelease.ErrPatience) {
		log.Fatal(err)
	}
}
