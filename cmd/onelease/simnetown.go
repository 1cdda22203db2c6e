package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// linksPerPath is the number of connections that a packet crosses in two tunnels of three hops.
const linksPerPath = 7

// runOwn serves a private network of Onelease routers until the command's context is canceled.
func (f *simnetFlags) runOwn(cmd *cobra.Command) error {
	dir, err := os.MkdirTemp("", "onelease-simnet-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	group, ctx := errgroup.WithContext(cmd.Context())
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: dir, Routers: 14, Latency: f.latency / linksPerPath})
	if err != nil {
		return err
	}
	defer network.Close()
	if f.network != "" {
		if err := network.WriteFile(f.network); errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("--network: %s exists: give another name, or delete it if a killed simnet left it behind", f.network)
		} else if err != nil {
			return fmt.Errorf("--network: %w", err)
		}
		defer os.Remove(f.network)
	}
	for i, dir := range f.edges {
		if err := writeEdgeDir(dir, i, network.Routers()); err != nil {
			return fmt.Errorf("--edge: %w", err)
		}
	}
	for i, addr := range f.proxy {
		name := fmt.Sprint("visitor-", i)
		visitor, err := onelease.Start(onelease.Config{Dir: filepath.Join(dir, name+"-state"), Logger: slog.New(slog.DiscardHandler), Routers: []onelease.Router{
			{Name: name, Own: &onelease.OwnRouter{Config: network.Config(name, router.Config{})}},
		}})
		if err != nil {
			return err
		}
		defer visitor.Close()
		if err := serveProxy(ctx, group, addr, visitor.DialContext); err != nil {
			return err
		}
	}
	if f.network != "" {
		fmt.Fprintf(cmd.OutOrStdout(), "A private network runs. Onelease routers join it with --network %s\n", userfile.Quote(f.network))
	}
	for _, dir := range f.edges {
		fmt.Fprintf(cmd.OutOrStdout(), "A private network runs. Start an edge in it with: i2pd --datadir %s\n", userfile.Quote(dir))
	}
	<-ctx.Done()
	return group.Wait()
}
