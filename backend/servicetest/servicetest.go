// Package servicetest tests services. It runs one on an in-memory network, optionally with packet
// loss, and provides visitors that connect to it.
//
//	func TestSite(t *testing.T) {
//		synctest.Test(t, func(t *testing.T) {
//			world := servicetest.Start(t, site{}, servicetest.Options{Loss: 0.05})
//			response, err := world.Remote().Client().Get("http://" + world.Address(80))
//			...
//		})
//	}
//
// A test can kill frontends (see World.Frontends). As on stock routers, their visitors then stall until
// their sessions are backendtest.SessionAge old, and an Unpublished visitor is lost. When the test ends
// the service is canceled, and an error from it fails the test.
//
// The package works both inside testing/synctest, where time is virtual, and outside. The service
// runs on a real backend.Host, as does each visitor. Between them are backendtest.Frontends instead
// of routers, which follow simplified rules of stock routers (backendtest.Net). For whole routers,
// with tunnels and a netDB, see package test/embedded.
//
// A service that is to run in a cluster should also pass with Options.Cluster.
//
// Conform checks a plugin program against the protocol.
//
// This is a separate package, since the tests of package backend use backendtest.
package servicetest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/retry"
)

// Options describe the network. The zero value has no loss.
type Options struct {
	// Frontends is the number of routers that serve the Destination; 0 means 2.
	Frontends int
	// Loss is the probability that a packet is lost, 0 to 1. I2P loses a few percent.
	Loss float64
	// Seed seeds the random packet loss, which is reproducible if there is only one stream at a
	// time.
	Seed uint64
	// Logger is for the service and its Host; nil discards the log.
	Logger *slog.Logger
	// Cluster makes the Host behave as a cluster's backend. It signs with transient keys, which
	// change every hour, so ports of kind backend.Datagram cannot be opened. backend.HasFailover
	// reports true.
	Cluster bool
}

// A World is a running service and its network.
type World struct {
	t         testing.TB
	options   Options
	keys      *i2p.Keys
	frontends []*backendtest.Frontend
	net       *backendtest.Net
	host      *backend.Host

	stop       context.CancelFunc
	done       chan struct{} // closed when the service has returned
	err        error         // the service's result
	remotesCtx context.Context
	hosts      sync.WaitGroup
	stopHosts  context.CancelFunc
	numRemotes int
}

// Start runs service until the test ends.
func Start(t testing.TB, service backend.Service, options Options) *World {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	options.Frontends = cmp.Or(options.Frontends, 2)
	options.Logger = cmp.Or(options.Logger, slog.New(slog.DiscardHandler))
	w := &World{t: t, options: options, keys: keys, done: make(chan struct{})}
	config := backend.Config{Destination: keys.Destination, Signer: keys, Logger: options.Logger}
	if options.Cluster {
		config.Signer, config.Credentials, config.Failover = nil, delegate(t, keys), true
	}
	for i := range options.Frontends {
		f := backendtest.NewFrontend(keys.Destination)
		w.frontends = append(w.frontends, f)
		config.Frontends = append(config.Frontends, backend.Frontend{Name: fmt.Sprintf("frontend-%d", i+1), Dial: f.Dial})
	}
	w.host, err = backend.NewHost(config)
	if err != nil {
		t.Fatal(err)
	}
	w.net = backendtest.NewNet(t, w.frontends)
	w.net.Lose(options.Loss, options.Seed)
	w.run(service)
	return w
}

// A cluster's transient keys last a day. They change more often here, so that a test need not run
// as long.
const (
	delegationLifetime = 24 * time.Hour
	rotationInterval   = time.Hour
)

// delegate returns Credentials whose transient key changes until the test ends.
func delegate(t testing.TB, keys *i2p.Keys) backend.Credentials {
	credentials := backendtest.NewCredentials(t, keys)
	credentials.Permit(delegationLifetime)
	var rotating sync.WaitGroup
	rotating.Go(func() {
		for retry.Sleep(t.Context(), rotationInterval) {
			credentials.Permit(delegationLifetime)
		}
	})
	t.Cleanup(rotating.Wait)
	return credentials
}

// run runs the service on a goroutine, and registers a cleanup that shuts down in the order that
// Net requires.
func (w *World) run(service backend.Service) {
	var ctx context.Context
	ctx, w.stop = context.WithCancel(context.Background())
	w.remotesCtx, w.stopHosts = context.WithCancel(context.Background())
	go func() {
		defer close(w.done)
		w.err = backend.Run(ctx, w.host, service)
	}()
	w.t.Cleanup(func() {
		if err := w.Stop(); err != nil {
			w.t.Errorf("service failed: %v", err)
		}
		w.stopHosts()
		w.hosts.Wait()
		w.net.Close()
		for _, f := range w.frontends {
			f.Close()
		}
	})
}

// Stop cancels the service and waits for it to return. It returns the service's error if the
// service had already failed. Visitors can still read what it has sent.
func (w *World) Stop() error {
	w.stop()
	<-w.done
	return w.err
}

// Done returns a channel that is closed when the service has returned.
func (w *World) Done() <-chan struct{} { return w.done }

// Destination returns the service's Destination.
func (w *World) Destination() i2p.Destination { return w.keys.Destination }

// Address returns the address of one of the service's ports, as "b32:port".
func (w *World) Address(port uint16) string { return i2p.NewAddr(w.keys.Destination, port).String() }

// Frontends returns the service's frontends, which a test can Kill, Freeze and bring Up again.
func (w *World) Frontends() []*backendtest.Frontend { return w.frontends }

// Lost returns the number of lost packets.
func (w *World) Lost() int { return w.net.Lost() }

// Host returns the service's Host.
func (w *World) Host() *backend.Host { return w.host }
