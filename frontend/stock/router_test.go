package stock

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
)

// These tests need no leader. Those that do are in package frontend, which has the stream to it.

// newRouter returns the Router of a member that has no leader.
func newRouter(cfg Config, log io.Writer) *Router {
	cfg.Name = "f1"
	cfg.Member = true
	cfg.DontPublish = Normal
	cfg.MinHops = func() int { return 0 }
	cfg.Leader = noLeader{}
	cfg.Tokens = &anyTokens{}
	cfg.Log = slog.New(slog.NewTextHandler(log, nil))
	cfg.LeaderLog = cfg.Log
	return New(cfg)
}

// run runs r until the test ends.
func run(t *testing.T, r *Router) {
	var running sync.WaitGroup
	running.Go(func() { r.Run(t.Context()) })
	t.Cleanup(func() {
		running.Wait()
		r.Close()
	})
}

// dialSAM returns a sam.ClientConfig.Dial for r.
func dialSAM(r *Router) func(context.Context) (net.Conn, error) {
	return func(context.Context) (net.Conn, error) { return r.DialSAM() }
}

type noLeader struct{}

func (noLeader) Attached() bool                   { return false }
func (noLeader) Reply(*controlpb.FrontendMessage) {}
func (noLeader) Wake()                            {}
func (noLeader) BackendsChanged()                 {}

// anyTokens accept every Destination and LeaseSet.
type anyTokens struct {
	mu   sync.Mutex
	dest i2p.Destination
}

func (a *anyTokens) Destination() i2p.Destination {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.dest
}

func (a *anyTokens) SetDestination(dest i2p.Destination) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dest = dest
	return nil
}

func (*anyTokens) Accept(_, _, _ uint64) error { return nil }
