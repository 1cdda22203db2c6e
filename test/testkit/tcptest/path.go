// Package tcptest simulates the timing of TCP over a long path on in-memory connections: the
// round-trip time, and the stalls that retransmissions cause. It works in the virtual time of
// testing/synctest.
//
//	path := &tcptest.Path{RoundTrip: 300 * time.Millisecond}
//	conn, err := path.Connect(listener.Dial(ctx))
//	path.Lose(3)
package tcptest

import (
	"bytes"
	"net"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/memconn"
)

// A Path carries connections. RoundTrip must be set before the first call to Connect.
type Path struct {
	RoundTrip time.Duration

	mu           sync.Mutex
	stalledUntil time.Time
	conns        []net.Conn
}

// Connect takes the results of a dial, and returns the connection as seen through the path.
func (p *Path) Connect(remote net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	time.Sleep(p.RoundTrip)
	local, relay := memconn.Pair("tcptest")
	go p.forward(remote, relay)
	go p.forward(relay, remote)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns = append(p.conns, remote)
	return local, nil
}

// Connections returns how many connections were made.
func (p *Path) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns)
}

// Lose stalls both directions for as long as TCP takes to deliver a segment that is lost n times.
func (p *Path) Lose(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalledUntil = time.Now().Add((1<<n - 1) * (p.RoundTrip + 200*time.Millisecond))
}

// Break closes all connections at the remote end.
func (p *Path) Break() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range p.conns {
		conn.Close()
	}
}

// arrival returns when data that is sent now arrives.
func (p *Path) arrival() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Add(max(0, time.Until(p.stalledUntil)) + p.RoundTrip/2)
}

// forward copies one direction. When it closes, data in flight is dropped, so that no goroutine is
// left sleeping when a test ends.
func (p *Path) forward(to, from net.Conn) {
	defer to.Close()
	type segment struct {
		data []byte
		due  time.Time
	}
	inFlight, closed := make(chan segment, 4096), make(chan struct{})
	go func() {
		defer close(inFlight)
		defer close(closed)
		buffer := make([]byte, 32<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			inFlight <- segment{bytes.Clone(buffer[:n]), p.arrival()}
		}
	}()
	for s := range inFlight {
		select {
		case <-time.After(time.Until(s.due)):
			_, _ = to.Write(s.data) // the other direction notices a closed connection
		case <-closed:
			return
		}
	}
}
