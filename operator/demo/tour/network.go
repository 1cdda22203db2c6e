package tour

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/operator/demo/simvisitor"
)

const (
	anyPort = "127.0.0.1:0"
	// Programs that are set up for I2P use these addresses. Only a kept cluster takes them, and only if they are free.
	usualProxy = "127.0.0.1:4444"
	usualSAM   = "127.0.0.1:7656"
	usualUDP   = "127.0.0.1:7655"
)

// downloadRate, in bytes per second, makes the download last some seconds on any computer.
const downloadRate = 600_000

// A network is all that is outside the cluster: the other routers, and the visitors' router with its SAM bridge.
type network struct {
	routers        *privatenet.Network
	visitorsRouter *router.Router
	bridge         *samprocess.Bridge
	// observer looks up LeaseSets.
	observer *visitor

	stop    context.CancelFunc
	running sync.WaitGroup
}

func startNetwork(ctx context.Context, dir *workDir, prefersUsualPorts bool) (*network, error) {
	n := &network{}
	ctx, n.stop = context.WithCancel(ctx)
	if err := n.start(ctx, dir, prefersUsualPorts); err != nil {
		return nil, errors.Join(err, n.close())
	}
	return n, nil
}

func (n *network) start(ctx context.Context, dir *workDir, prefersUsualPorts bool) (err error) {
	n.routers, err = privatenet.Start(ctx, privatenet.Config{Dir: dir.join("network")})
	if err != nil {
		return err
	}
	if err := n.routers.WriteFile(dir.join(networkFile)); err != nil {
		return err
	}
	n.visitorsRouter, err = n.routers.Join(ctx, "visitors", router.Config{Share: -1})
	if err != nil {
		return err
	}
	n.observer, err = n.newVisitor()
	if err != nil {
		return err
	}
	n.bridge, err = n.newBridge(prefersUsualPorts)
	if err != nil {
		return err
	}
	n.running.Go(func() { _ = n.bridge.Run(ctx) }) // its clients report a failure
	return nil
}

func (n *network) newBridge(prefersUsualPorts bool) (*samprocess.Bridge, error) {
	open := func(listen, udp string) (*samprocess.Bridge, error) {
		return samprocess.New(samprocess.Config{
			Embedded: []onelease.Router{{Name: "visitors", Own: &onelease.OwnRouter{Running: n.visitorsRouter}}},
			Listen:   []string{listen},
			UDP:      udp,
			Logger:   slog.New(slog.DiscardHandler),
		})
	}
	if prefersUsualPorts {
		if bridge, err := open(usualSAM, usualUDP); err == nil {
			return bridge, nil
		}
	}
	return open(anyPort, anyPort)
}

func (n *network) samAddr() string { return n.bridge.Addrs()[0] }

func (n *network) close() error {
	n.stop()
	n.running.Wait()
	if n.observer != nil {
		n.observer.Close()
	}
	if n.routers == nil {
		return nil
	}
	return n.routers.Close()
}

// A visitor is a Destination that publishes no LeaseSet, like that of a browser.
type visitor struct{ *simvisitor.Visitor }

// newVisitor returns a visitor, which runs until it is closed.
func (n *network) newVisitor() (*visitor, error) { return n.startVisitor(simvisitor.Config{}) }

// newDownloader is like newVisitor, for a visitor whose line has the speed downloadRate.
func (n *network) newDownloader() (*visitor, error) {
	line := netprofile.Profile{Rate: downloadRate}
	return n.startVisitor(simvisitor.Config{Wire: line.NewWire(0)})
}

func (n *network) startVisitor(cfg simvisitor.Config) (*visitor, error) {
	v, err := simvisitor.Start(context.Background(), n.visitorsRouter, cfg)
	if err != nil {
		return nil, err
	}
	return &visitor{v}, nil
}

func (v *visitor) get(ctx context.Context, address, path string) (*http.Response, error) {
	return get(ctx, &http.Transport{DialContext: v.DialContext, DisableKeepAlives: true}, address+path)
}

// get sends a request once. Any status but 200 is an error.
func get(ctx context.Context, transport http.RoundTripper, hostAndPath string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+hostAndPath, nil)
	if err != nil {
		return nil, err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, errors.New("response with status " + response.Status)
	}
	return response, nil
}
