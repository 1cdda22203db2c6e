package backendtest

import (
	"sync"

	"github.com/onelease/onelease/internal/memconn"
)

// A pipe is a connection that can be frozen, which blocks reads and writes.
type pipe struct {
	*memconn.Conn
	closed chan struct{}
	once   sync.Once

	mu       sync.Mutex
	unfrozen chan struct{} // closed while the pipe is not frozen
}

func newPipe(c *memconn.Conn) *pipe {
	p := &pipe{Conn: c, closed: make(chan struct{}), unfrozen: make(chan struct{})}
	close(p.unfrozen)
	return p
}

func (p *pipe) freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unfrozen = make(chan struct{})
}

func (p *pipe) thaw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.unfrozen:
	default:
		close(p.unfrozen)
	}
}

// wait blocks while the pipe is frozen and open.
func (p *pipe) wait() {
	p.mu.Lock()
	flow := p.unfrozen
	p.mu.Unlock()
	select {
	case <-flow:
	case <-p.closed:
	}
}

// Read blocks after reading, so that data in transit when the pipe froze is not returned until it
// thaws.
func (p *pipe) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	p.wait()
	return n, err
}

func (p *pipe) Write(b []byte) (int, error) {
	p.wait()
	return p.Conn.Write(b)
}

func (p *pipe) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.Conn.Close()
}

func (p *pipe) reset() {
	p.once.Do(func() { close(p.closed) })
	p.Reset()
}
