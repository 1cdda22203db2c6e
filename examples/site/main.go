// Command site serves the files in a directory over HTTP through several routers.
//
// Run it against one or more frontends of a Destination:
//
//	go run ./examples/site site.dat ./public 127.0.0.1:7656 127.0.0.1:7657
//
// The first argument is the Destination's key file, the second is the directory, and the others are
// the SAM addresses of the frontends. With a cluster of balancers, the first argument is instead
// the directory that "onelease cluster join" created for a backend, and the program does not hold
// the Destination's key.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/plugins/site"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "site:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) < 3 {
		return errors.New("usage: site KEYFILE|CLUSTERDIR DIRECTORY FRONTEND [FRONTEND ...]")
	}
	service := &site.Service{Root: args[1]}
	if err := service.Check(); err != nil {
		return err // fail before connecting to the network
	}
	if info, err := os.Stat(args[0]); err == nil && info.IsDir() {
		return runInCluster(ctx, args[0], args[2:], service)
	}
	keys, err := i2p.ReadKeyFile(args[0])
	if err != nil {
		return err
	}
	cfg := backend.Config{Destination: keys.Destination, Signer: keys, Offline: keys.Offline}
	for _, addr := range args[2:] {
		cfg.Frontends = append(cfg.Frontends, backend.Frontend{Addr: addr})
	}
	host, err := backend.NewHost(cfg)
	if err != nil {
		return err
	}
	fmt.Printf("the site is http://%s/\n", keys.Destination.Base32())
	return backend.Run(ctx, host, service)
}

// runInCluster runs the service as a backend of a cluster until ctx is canceled.
func runInCluster(ctx context.Context, dir string, frontends []string, service backend.Service) error {
	node, err := onelease.Start(onelease.Config{
		Cluster: &onelease.Cluster{Dir: dir}, Frontends: frontends, Service: service,
	})
	if err != nil {
		return err
	}
	if node.Ready(ctx) == nil { // on error, one of the channels below is closed
		fmt.Printf("the site is http://%s/\n", node.Address())
	}
	select {
	case <-ctx.Done():
	case <-node.Done():
	}
	return node.Close()
}
