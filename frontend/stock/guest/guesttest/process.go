// Package guesttest simulates frontend processes for tests and benchmarks. A Process is an
// in-memory guest.Server for one router, which a test can disconnect, kill and restart.
//
// This package is unsupported: any release may change, move or delete it.
package guesttest

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/stock/guest"
	"github.com/onelease/onelease/internal/memconn"
)

// Backend is the name of the backend that connects.
const Backend = "sam-1"

// A Process serves one router. It is safe for concurrent use.
type Process struct {
	cfg   guest.ServerConfig
	dials atomic.Int64

	mu     sync.Mutex
	server *guest.Server // nil while the Process is stopped
	conns  []*memconn.Conn
	group  sync.WaitGroup
}

// New returns a Process that is stopped until Start is called. It sets cfg.Frontend to use the
// router.
func New(cfg guest.ServerConfig, router frontend.RouterConfig, quirk frontend.Quirk) *Process {
	p := &Process{cfg: cfg}
	dial := router.Dial
	if dial == nil {
		dial = func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", router.Addr)
		}
	}
	router.Dial = func(ctx context.Context) (net.Conn, error) {
		p.dials.Add(1)
		return dial(ctx)
	}
	p.cfg.Frontend = func() (frontend.Config, error) {
		return frontend.Config{Router: router, DontPublish: quirk}, nil
	}
	return p
}

// Start starts the Process. It panics if the test's configuration is invalid.
func (p *Process) Start() {
	server, err := guest.NewServer(p.cfg)
	if err != nil {
		panic(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.server = server
}

// Dial connects to the Process as Backend. Use it as guest.ClientConfig.Dial.
func (p *Process) Dial(context.Context) (net.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil {
		return nil, syscall.ECONNREFUSED
	}
	client, server := memconn.Pair(p.cfg.Name)
	p.conns = append(p.conns, client)
	host := p.server
	p.group.Go(func() { host.ServeConn(context.Background(), server, Backend) })
	return client, nil
}

// Cut breaks the connections, as a network failure does.
func (p *Process) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range p.conns {
		conn.Reset()
	}
	p.conns = nil
}

// Kill stops the Process immediately, and waits for its goroutines to exit.
func (p *Process) Kill() {
	p.mu.Lock()
	server := p.server
	p.server = nil
	p.mu.Unlock()
	p.Cut()
	if server != nil {
		server.Close()
	}
	p.group.Wait()
}

// Status returns the Server's status, or the zero Status while the Process is stopped.
func (p *Process) Status() guest.Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil {
		return guest.Status{}
	}
	return p.server.Status()
}

// Dials returns the number of connections made to the router so far.
func (p *Process) Dials() int64 { return p.dials.Load() }
