package sealed

import (
	"bytes"
	"context"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/liveness"
	"github.com/onelease/onelease/internal/syncs"
)

const hello = "HELLO VERSION MIN=3.3 MAX=3.3\n"

type client struct {
	*wire
	sink    Sink
	pulse   liveness.Pulse
	ctx     context.Context
	changed chan struct{} // signaled when one of the three flags below changes
	// canSend and routerSuspected are reported by the frontend. frontendSuspected means that the
	// frontend itself is unresponsive.
	canSend, routerSuspected, frontendSuspected atomic.Bool
	rateOut, rateIn                             atomic.Uint64

	mu      sync.Mutex
	lastID  uint32
	lookups map[uint32]chan lookupResult
}

type lookupResult struct {
	signed []byte
	err    error
}

func (w *wire) expectOK() error {
	if err := w.readCommand(); err != nil {
		return err
	}
	return w.result()
}

// Run opens a session and passes its events to sink, until ctx is canceled or the frontend is lost.
// It then closes conn, calls Down, and reports whether the session was up.
func Run(ctx context.Context, conn net.Conn, fence []byte, sink Sink) (wasUp bool) {
	ctx, cancel := context.WithCancelCause(ctx)
	c := &client{
		wire:    newWire(conn),
		sink:    sink,
		ctx:     ctx,
		changed: make(chan struct{}, 1),
		lookups: map[uint32]chan lookupResult{},
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer func() { sink.Down(context.Cause(ctx)) }()
	running.Go(func() {
		<-ctx.Done()
		c.close()
	})
	c.timeout.Store(int64(liveness.MinLossTimeout))
	_ = c.printf(hello+"SESSION CREATE STYLE=RAW ID=owner DESTINATION=TRANSIENT SEALED=true FENCE=%x\n", fence)
	for range 2 {
		if err := c.expectOK(); err != nil {
			cancel(err)
			return false
		}
	}
	c.readHealth()
	sink.Up(c)
	running.Go(func() { cancel(c.read()) })
	running.Go(func() {
		c.pulse.Watch(ctx.Done(), c.ping, func(suspected bool) {
			c.frontendSuspected.Store(suspected)
			c.wake()
		})
	})
	for {
		select {
		case <-c.changed:
			sink.Health(c.canSend.Load(), c.frontendSuspected.Load() || c.routerSuspected.Load())
		case <-ctx.Done():
			return true
		}
	}
}

func (c *client) ping(lossTimeout time.Duration) error {
	c.timeout.Store(int64(lossTimeout))
	return c.printf("PING\n")
}

func (c *client) wake() {
	syncs.Signal(c.changed)
}

func (c *client) readHealth() {
	c.canSend.Store(c.command.Flag("SENDS", false))
	c.routerSuspected.Store(c.command.Flag("SUSPECTED", false))
	c.wake()
}

func (c *client) read() (err error) {
	for err == nil {
		if err = c.readCommand(); err != nil {
			break
		}
		c.pulse.Received()
		switch c.command.Kind {
		case sam.KindRawReceived:
			err = c.readPacket()
		case sam.KindRawStatus:
			c.sink.Status(uint32(c.number("ID", 32, &err)), c.result())
		case sam.KindPong:
			c.pulse.Answered()
		case sam.KindNamingReply:
			err = c.readLookupReply()
		case sam.KindSessionStatus:
			err = c.readStatus()
		}
	}
	return err
}

// readStatus reads either the router's capacity or its health.
func (c *client) readStatus() error {
	err := c.result()
	if _, given := c.command.Bytes("RATE_OUT"); given {
		c.rateOut.Store(min(c.number("RATE_OUT", 64, &err), math.MaxInt32))
		c.rateIn.Store(min(c.number("RATE_IN", 64, &err), math.MaxInt32))
	} else if err == nil {
		c.readHealth()
	}
	return err
}

func (c *client) Capacity() (send, receive int) { return int(c.rateOut.Load()), int(c.rateIn.Load()) }

// RoundTrip returns the round-trip time to the frontend, which is assumed to be near its router.
func (c *client) RoundTrip() time.Duration { return c.pulse.RoundTrip() }

func (c *client) readPacket() (err error) {
	tunnel := c.number("TUNNEL", 32, &err)
	if err != nil {
		return err
	}
	garlic, err := c.payload()
	if err == nil {
		_ = c.sink.Receive(uint32(tunnel), garlic) // an owner refuses packets only after Down
	}
	return err
}

func (c *client) readLookupReply() (err error) {
	id := uint32(c.number("ID", 32, &err))
	result := c.result()
	if err != nil {
		return err
	}
	signed, err := c.payload()
	c.mu.Lock()
	defer c.mu.Unlock()
	if waiting := c.lookups[id]; waiting != nil && err == nil {
		waiting <- lookupResult{bytes.Clone(signed), result}
		delete(c.lookups, id)
	}
	return err
}

func (c *client) SendPacket(p link.Packet) error {
	switch {
	case !c.canSend.Load():
		return link.ErrNoTunnel
	case len(p.Garlic) > sam.MaxPayload:
		return i2p.ErrInvalid
	}
	c.pulse.Sent()
	return c.out.Append(func(b []byte) []byte {
		b = i2p.Base64.AppendEncode(append(b, "RAW SEND GATEWAY="...), p.To.Gateway[:])
		b = appendNumber(appendNumber(b, "TUNNEL", uint64(p.To.Tunnel)), "FLOW", p.Flow)
		b = appendNumber(appendNumber(b, "OUTBOUND", uint64(p.Outbound)), "ID", uint64(p.ID))
		return appendPayload(b, p.Garlic)
	})
}

func (c *client) FindSigned(ctx context.Context, remote i2p.Hash) ([]byte, error) {
	result := make(chan lookupResult, 1)
	c.mu.Lock()
	c.lastID++
	id := c.lastID
	c.lookups[id] = result
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.lookups, id)
	}()
	if err := c.printf("NAMING LOOKUP NAME=%s ID=%d\n", remote.Base32(), id); err != nil {
		return nil, err
	}
	select {
	case a := <-result:
		return a.signed, a.err
	case <-c.ctx.Done():
		return nil, context.Cause(c.ctx)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

var _ Router = (*client)(nil)
