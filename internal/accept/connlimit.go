package accept

import (
	"net"
	"slices"
	"sync"
)

// MaxUnauthenticated is the maximum number of concurrent unauthenticated connections.
const MaxUnauthenticated = 256

// A Limiter tracks unauthenticated connections: those still in their handshake, and those without a
// certificate that request to join. When it is full, it closes the oldest connection of the host
// with the most connections. A flood of idle connections thus cannot block a client whose handshake
// takes a few milliseconds, and one host cannot displace the others.
type Limiter struct {
	mu      sync.Mutex
	waiting []pending // oldest first
}

type pending struct {
	conn net.Conn
	host string
}

// Add adds conn, and closes another connection if the limit is exceeded.
func (l *Limiter) Add(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting = append(l.waiting, pending{conn, hostOf(conn)})
	if len(l.waiting) > MaxUnauthenticated {
		i := l.evictionIndexLocked()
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

// Len returns the number of tracked connections.
func (l *Limiter) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiting)
}

// evictionIndexLocked returns the index of the oldest connection of the host with the most
// connections.
func (l *Limiter) evictionIndexLocked() int {
	count := map[string]int{}
	busiest := ""
	for _, s := range l.waiting {
		if count[s.host]++; count[s.host] > count[busiest] {
			busiest = s.host
		}
	}
	return slices.IndexFunc(l.waiting, func(s pending) bool { return s.host == busiest })
}

func hostOf(conn net.Conn) string {
	addr := conn.RemoteAddr().String()
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}
