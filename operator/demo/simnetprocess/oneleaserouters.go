package simnetprocess

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/operator/demo/simvisitor"
)

// linksPerPath is the number of connections that a packet crosses in two tunnels of three hops.
const linksPerPath = 7

// runOneleaseRouters serves a private network of Onelease routers until ctx is canceled.
func (f *Config) runOneleaseRouters(ctx context.Context, out io.Writer) error {
	temp, err := tempdir.Make("", "onelease-simnet-")
	if err != nil {
		return err
	}
	defer temp.Remove()
	dir := temp.Path()

	group, ctx := errgroup.WithContext(ctx)
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: dir, Routers: 14, Latency: f.Latency / linksPerPath})
	if err != nil {
		return err
	}
	defer network.Close()
	if f.Network != "" {
		if err := network.WriteFile(f.Network); errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("--network: %s exists: give another name, or delete it if a killed simnet left it behind", f.Network)
		} else if err != nil {
			return fmt.Errorf("--network: %w", err)
		}
		defer os.Remove(f.Network)
	}
	defer tempdir.Watch(dir, func() {
		if f.Network != "" {
			_ = network.WriteFile(f.Network) // that file still exists, but the RouterInfos that it names do not
		}
	})()

	for i, dir := range f.Edges {
		if err := writeEdgeDir(dir, i, network.Routers()); err != nil {
			return fmt.Errorf("--edge: %w", err)
		}
	}
	for i, addr := range f.Proxy {
		name := fmt.Sprint("visitor-", i)
		dial, stop, err := f.startVisitor(ctx, network, dir, name)
		if err != nil {
			return err
		}
		defer stop()
		if err := serveProxy(ctx, group, addr, dial); err != nil {
			return err
		}
	}
	if f.Network != "" {
		fmt.Fprintf(out, "A private network runs. Onelease routers join it with --network %s\n", userfile.Quote(f.Network))
	}
	for _, dir := range f.Edges {
		fmt.Fprintf(out, "A private network runs. Start an edge in it with: i2pd --datadir %s\n", userfile.Quote(dir))
	}
	f.printProxies(out)
	<-ctx.Done()
	return group.Wait()
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// startVisitor starts the Destination behind a proxy, on a router of its own.
func (f *Config) startVisitor(ctx context.Context, network *privatenet.Network, dir, name string) (dial dialFunc, stop func(), err error) {
	if f.PublicProfile {
		r, err := network.Join(ctx, name, router.Config{})
		if err != nil {
			return nil, nil, err
		}
		visitor, err := simvisitor.Start(ctx, r, simvisitor.Config{Wire: netprofile.Public().NewWire(rand.Uint64())})
		if err != nil {
			return nil, nil, err
		}
		return visitor.DialContext, visitor.Close, nil
	}

	node, err := onelease.Start(onelease.Config{
		Dir:    filepath.Join(dir, name+"-state"),
		Logger: slog.New(slog.DiscardHandler),
		Routers: []onelease.Router{
			{Name: name, Own: &onelease.OwnRouter{Config: network.Config(name, router.Config{})}},
		},
	})
	if err != nil {
		return nil, nil, err
	}
	return node.DialContext, func() { node.Close() }, nil
}
