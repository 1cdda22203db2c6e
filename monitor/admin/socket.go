package admin

import (
	"net"
	"sync"
)

// maxConns is the maximum number of concurrent clients. Further clients wait in the kernel's
// backlog, so that they do not exhaust the file descriptors that the node needs.
const maxConns = 64

// A limitListener keeps at most maxConns connections open.
type limitListener struct {
	net.Listener
	sem    chan struct{}
	closed chan struct{}
	once   sync.Once
}

func limit(ln net.Listener) net.Listener {
	return &limitListener{Listener: ln, sem: make(chan struct{}, maxConns), closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *limitListener) Accept() (net.Conn, error) {
	select {
	case l.sem <- struct{}{}:
	case <-l.closed:
		return nil, net.ErrClosed
	}
	conn, err := l.Listener.Accept()
	if err != nil {
		<-l.sem
		return nil, err
	}
	return &limitConn{Conn: conn, release: sync.OnceFunc(func() { <-l.sem })}, nil
}

// Close implements net.Listener.
func (l *limitListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// A limitConn releases its slot in a limitListener when it is closed.
type limitConn struct {
	net.Conn
	release func()
}

// Close implements net.Conn.
func (p *limitConn) Close() error {
	defer p.release()
	return p.Conn.Close()
}
