package clustermember

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/disk"
)

// A machine whose disk hangs disconnects its backends, and the cluster replaces them as it would after a crash. Its
// balancer stays connected to report the disk, and its routers, which need no disk, keep carrying visitors.

var errWithdrawn = errors.New("this machine's disk hangs, so other machines serve the site")

// watchWithdrawal disconnects and reconnects the backends, until ctx is canceled. It never uses the disk.
func (m *Machine) watchWithdrawal(ctx context.Context) {
	for beat.Sleep(ctx, maintainInterval) {
		for _, b := range m.runningBackends() {
			b.gate.setShut(m.Store().Withdrawn() && b.hasSubstitute() && !b.keepsLiveCopy())
		}
	}
}

// keepsLiveCopy reports whether this machine has the live copy, and its disk has not hung for failover-delay yet.
func (b *Backend) keepsLiveCopy() bool {
	m := b.machine
	choice := m.state().Destination(b.dest.Hash()).Choice
	return choice.Chosen == m.Name() && disk.Waited(m.cfg.Dir) < choice.FailoverDelay
}

// hasSubstitute reports whether another machine may serve the site, and is not known to be down.
func (b *Backend) hasSubstitute() bool {
	m := b.machine
	list := b.machine.node.Nodes()
	choice := m.state().Destination(b.dest.Hash()).Choice
	site := slices.IndexFunc(list.GetDestinations(), func(d *nodepb.Destination) bool { return d.GetAddress() == b.dest.Base32() })
	return site >= 0 && slices.ContainsFunc(list.GetNodes(), func(n *nodepb.Node) bool {
		isOther := n.GetDestination() == list.GetDestinations()[site].GetName() && n.GetName() != m.Name()
		mayServe := !choice.Exclusive() || slices.Contains(choice.Servers(), n.GetName())
		return isOther && mayServe && n.GetState() != nodepb.Node_STATE_DOWN
	})
}

// A gate makes a backend's connections to the cluster.
type gate struct {
	port *port

	mu    sync.Mutex
	shut  bool
	conns map[*gateConn]struct{}
}

func newGate(p *port) *gate { return &gate{port: p, conns: map[*gateConn]struct{}{}} }

func (g *gate) dial(ctx context.Context, addr string) (net.Conn, error) {
	raw, err := g.port.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.shut {
		raw.Close()
		return nil, errWithdrawn
	}
	conn := &gateConn{raw, g}
	g.conns[conn] = struct{}{}
	return conn, nil
}

// setShut closes all connections and refuses new ones, or admits them again.
func (g *gate) setShut(shut bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.shut = shut
	if !shut {
		return
	}
	for conn := range g.conns {
		conn.Conn.Close()
	}
	clear(g.conns)
}

// A gateConn leaves its gate when it is closed.
type gateConn struct {
	net.Conn
	gate *gate
}

func (c *gateConn) Close() error {
	c.gate.mu.Lock()
	delete(c.gate.conns, c)
	c.gate.mu.Unlock()
	return c.Conn.Close()
}
