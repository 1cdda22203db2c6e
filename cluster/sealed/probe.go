package sealed

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/onelease/onelease/i2p/sam"
)

// A Prober checks whether frontends accept this backend, without opening a session. It keeps the last
// connection that worked, so that repeated probes need no TLS handshake. The zero value is ready, and
// is safe for concurrent use.
type Prober struct {
	idle atomic.Pointer[probeConn]
}

type probeConn struct {
	*wire
	frontend string
}

// Probe returns nil if a frontend responds. frontend identifies what dial connects to.
func (p *Prober) Probe(ctx context.Context, frontend string, dial func() (net.Conn, error)) error {
	if c := p.idle.Load(); c != nil && c.frontend == frontend && p.idle.CompareAndSwap(c, nil) {
		// After a failure, a new connection decides, since the frontend may have restarted.
		if err := p.check(ctx, c, c.ping); err == nil || ctx.Err() != nil {
			return err
		}
	}

	conn, err := dial()
	if err != nil {
		return err
	}
	c := &probeConn{newWire(conn), frontend}
	return p.check(ctx, c, c.greet)
}

// check keeps the connection if the exchange succeeds, and otherwise closes it.
func (p *Prober) check(ctx context.Context, c *probeConn, exchange func() error) error {
	stop := context.AfterFunc(ctx, func() { c.conn.Close() })
	err := exchange()
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		c.close()
		return err
	}

	p.keep(c)
	return nil
}

func (p *Prober) keep(c *probeConn) {
	if previous := p.idle.Swap(c); previous != nil {
		previous.close()
	}
}

// CloseIdle closes the connection that the Prober has kept, if any.
func (p *Prober) CloseIdle() { p.keep(nil) }

func (c *probeConn) greet() error {
	_ = c.printf(hello) // reading then fails too
	return c.expectOK()
}

func (c *probeConn) ping() error {
	_ = c.printf("PING\n")
	if err := c.readCommand(); err != nil {
		return err
	}
	if c.command.Kind != sam.KindPong {
		return fmt.Errorf("the frontend answered PING with %v", c.command.Kind)
	}
	return nil
}
