package accept

import (
	"net"
	"slices"
	"sync"
)

// MaxUnauthenticated is how many unauthenticated connections there may be at a time.
const MaxUnauthenticated = 256

// A Limiter holds the connections that are not authenticated: their handshake goes
// on, or they have no certificate and come to join. When it is full the oldest
// connection is closed, so that a flood of silent ones does not keep out a client
// whose handshake takes some milliseconds; the oldest of the host that has most, so
// that one host does not push out the others.
type Limiter struct {
	mu      sync.Mutex
	waiting []pending // the oldest first
}

type pending struct {
	conn net.Conn
	host string
}

// Add takes a connection in, and closes another one if there are too many.
func (l *Limiter) Add(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting = append(l.waiting, pending{conn, hostOf(conn)})
	if len(l.waiting) > MaxUnauthenticated {
		i := l.oldestOfMostLocked()
		l.waiting[i].conn.Close()
		l.waiting = slices.Delete(l.waiting, i, i+1)
	}
}

// Remove removes a connection that has authenticated or closed.
func (l *Limiter) Remove(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting = slices.DeleteFunc(l.waiting, func(s pending) bool { return s.conn == conn })
}

// Len returns the number of connections that it holds.
func (l *Limiter) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiting)
}

// oldestOfMostLocked finds the oldest of the host that has most.
func (l *Limiter) oldestOfMostLocked() int {
	count, most := map[string]int{}, ""
	for _, s := range l.waiting {
		if count[s.host]++; count[s.host] > count[most] {
			most = s.host
		}
	}
	return slices.IndexFunc(l.waiting, func(s pending) bool { return s.host == most })
}

func hostOf(conn net.Conn) string {
	addr := conn.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}
