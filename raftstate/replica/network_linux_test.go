package replica

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/memconn"
)

// A network connects machines in memory. A machine that is cut off loses all that it sends and is sent, without an error.
type network struct {
	mu        sync.Mutex
	listeners map[string]*memconn.Listener
	isCut     map[string]bool
	delay     time.Duration // of each write of a request
	rate      int           // bytes per second on each connection; unlimited if 0
	paused    string        // sends and receives nothing before resumesAt, and loses nothing
	resumesAt time.Time
}

func (n *network) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

func (n *network) cut(machine string)  { n.set(func() { n.isCut[machine] = true }) }
func (n *network) heal(machine string) { n.set(func() { n.isCut[machine] = false }) }

func (n *network) pause(machine string, d time.Duration) {
	n.set(func() { n.paused, n.resumesAt = machine, time.Now().Add(d) })
}

func (n *network) listen(machine string) net.Listener {
	listener := memconn.Listen(machine)
	n.set(func() { n.listeners[machine] = listener })
	return listener
}

func (n *network) dial(ctx context.Context, from, to string) (net.Conn, error) {
	var listener *memconn.Listener
	n.set(func() { listener = n.listeners[to] })
	if listener == nil {
		return nil, net.ErrClosed
	}

	client, server := memconn.Pair(to)
	if err := listener.Hand(ctx, &line{Conn: server, network: n, ends: [2]string{from, to}}); err != nil {
		return nil, err
	}
	return &line{Conn: client, network: n, ends: [2]string{from, to}, isDialer: true}, nil
}

type line struct {
	net.Conn
	network  *network
	ends     [2]string
	isDialer bool
	isBroken bool // guarded by network.mu
	isClosed atomic.Bool
}

func (l *line) state(size int) (isBroken bool, wait time.Duration) {
	n := l.network
	n.set(func() {
		l.isBroken = l.isBroken || n.isCut[l.ends[0]] || n.isCut[l.ends[1]]
		isBroken = l.isBroken
		if l.isDialer {
			wait = n.delay
		}
		if l.isDialer && n.rate > 0 {
			wait += time.Duration(size) * time.Second / time.Duration(n.rate)
		}
		if n.paused == l.ends[0] || n.paused == l.ends[1] {
			wait += max(0, time.Until(n.resumesAt))
		}
	})
	return isBroken, wait
}

func (l *line) Write(b []byte) (int, error) {
	isBroken, wait := l.state(len(b))
	time.Sleep(wait)
	if l.isClosed.Load() {
		return 0, net.ErrClosed
	}
	if isBroken {
		return len(b), nil
	}
	return l.Conn.Write(b)
}

// Close does not reach the other end of a broken line.
func (l *line) Close() error {
	l.isClosed.Store(true)
	if isBroken, _ := l.state(0); isBroken {
		return l.SetDeadline(time.Unix(1, 0))
	}
	return l.Conn.Close()
}

func (l *line) Read(b []byte) (int, error) {
	if l.isClosed.Load() {
		return 0, net.ErrClosed
	}
	return l.Conn.Read(b)
}
