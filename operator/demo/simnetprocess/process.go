// Package simnetprocess implements "onelease simnet", a private I2P network on this machine.
//
//	config := simnetprocess.Config{Edges: []string{"edge-a"}, Proxy: []string{"127.0.0.1:4444"}}
//	err := config.Run(ctx, os.Stdout)
//
// This package is unsupported: any release may change, move or delete it.
package simnetprocess

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/fault/httpfault"
	"github.com/onelease/onelease/operator/demo"
	"github.com/onelease/onelease/operator/demo/embedded"
	"github.com/onelease/onelease/operator/demo/simproxy"
)

// Config describes a network. It has simulated stock routers if I2CP or Plugin is set, and otherwise Onelease routers.
type Config struct {
	// I2CP and Proxy are the addresses of the stock routers, and of visitors' HTTP proxies.
	I2CP, Proxy []string
	// Edges are directories to prepare for i2pd, and Network is a file to write for Onelease routers.
	Edges   []string
	Network string
	// Latency is the delay from a visitor to a site.
	Latency time.Duration
	// PublicProfile gives each proxy's visitor a path of netprofile.Public.
	PublicProfile bool
	// Slow and Seed are as in embedded.Config.
	Slow bool
	Seed uint64
	// Plugin, if set, is served on the network, which then takes no other site. It needs a Proxy.
	Plugin *Plugin
}

// Run serves the network until ctx is canceled. Once that is up, it tells out how to join.
func (f *Config) Run(ctx context.Context, out io.Writer) error {
	switch {
	case f.Plugin != nil:
		return f.runPlugin(ctx, out)
	case len(f.I2CP) == 0:
		return f.runOneleaseRouters(ctx, out)
	}
	return f.runStock(ctx, out)
}

// runStock serves simulated stock routers until ctx is canceled.
func (f *Config) runStock(ctx context.Context, out io.Writer) error {
	network := embedded.Start(embedded.Config{
		Members:       len(f.I2CP),
		Profile:       simnet.I2PD245,
		Link:          simnet.Link{Latency: f.Latency},
		Slow:          f.Slow,
		Seed:          f.Seed,
		Names:         demo.Names,
		PublicProfile: f.PublicProfile,
	})
	defer network.Close()
	group, ctx := errgroup.WithContext(ctx)
	for i, addr := range f.I2CP {
		ln, err := listen(ctx, addr)
		if err != nil {
			return err
		}
		router := network.Router(fmt.Sprintf("member-%d", i+1))
		group.Go(func() error { return ignoreIfDone(ctx, serveEmbedded(ctx, router, ln)) })
	}
	for _, addr := range f.Proxy {
		if err := serveProxy(ctx, group, addr, network.Remote().DialContext); err != nil {
			return err
		}
	}
	noun := "routers"
	if len(f.I2CP) == 1 {
		noun = "router"
	}
	fmt.Fprintf(out, "An embedded network runs, with %d %s for your sites.\n", len(f.I2CP), noun)
	f.printProxies(out)
	return group.Wait()
}

func (f *Config) printProxies(out io.Writer) {
	for _, addr := range f.Proxy {
		fmt.Fprintf(out, "Visit its sites through the HTTP proxy at %s\n", addr)
	}
}

// serveProxy serves an HTTP proxy until ctx is canceled.
func serveProxy(ctx context.Context, group *errgroup.Group, addr string, dial func(context.Context, string, string) (net.Conn, error)) error {
	ln, err := listen(ctx, addr)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: httpfault.Handler(simproxy.New(dial), slog.Default()), ReadHeaderTimeout: time.Minute}
	group.Go(func() error { return ignoreIfDone(ctx, server.Serve(ln)) })
	return nil
}

// listen returns a listener that is closed when ctx is done.
func listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("%w: if a router uses that port, stop it or give another port", err)
	}
	context.AfterFunc(ctx, func() { ln.Close() })
	return ln, nil
}

// ignoreIfDone returns nil if ctx is done, because err then comes from closing the listener.
// Otherwise it returns err.
func ignoreIfDone(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}
