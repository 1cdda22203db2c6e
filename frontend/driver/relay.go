package driver

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/cluster/sealed"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
)

var (
	errNotOwner = errors.New("the leader has not named this backend as the owner")
	errReplaced = errors.New("the owner has reconnected")
)

const (
	// attachTimeout is how long Attach waits for the leader's orders and for the router to connect.
	attachTimeout = 2 * time.Second
	// While no owner is attached, packets are buffered for the next owner, up to this total size
	// and age.
	maxHeldBytes = 2 << 20
	maxHeldAge   = 30 * time.Second
)

// A relay passes packets and the router's state to the owner.
type relay struct {
	packetsIn, packetsOut, dropped atomic.Uint64
	active                         atomic.Pointer[attachment] // non-nil between the calls of the sink's Up and Down

	notifyMu           sync.Mutex // held during the sink's Up, Health and Down; taken before Driver.mu
	local              *attachment
	canSend, suspected bool

	holdMu    sync.Mutex
	held      []heldPacket
	heldBytes int
}

type attachment struct {
	sealed.Sink
	backend string // empty for an owner in this process
	fence   []byte
}

type heldPacket struct {
	at     time.Time
	tunnel uint32
	garlic []byte
}

// SetSink permanently connects an owner in this process. Call it before Run.
func (d *Driver) SetSink(sink sealed.Sink) { d.local = &attachment{Sink: sink} }

// Attach connects an authenticated backend, if the leader's most recent orders name it as the
// owner. The backend stays connected until the caller calls detach, or until the Driver calls
// sink.Down.
func (d *Driver) Attach(ctx context.Context, backend string, fence []byte, sink sealed.Sink) (detach func(), err error) {
	check := func() error {
		if !d.isOwnerLocked(backend, fence) {
			return errNotOwner
		}
		return d.status.Err
	}
	ctx, cancel := context.WithTimeout(ctx, attachTimeout)
	_ = d.await(ctx, check)
	cancel()

	d.notifyMu.Lock()
	defer d.notifyMu.Unlock()
	if err := d.await(ctx, check); err != nil { // check again, now that no change can be missed
		return nil, err
	}

	if old := d.active.Swap(nil); old != nil {
		old.Down(errReplaced)
	}
	a := &attachment{sink, backend, fence}
	d.activate(d, a)
	return func() { d.active.CompareAndSwap(a, nil) }, nil
}

func (d *Driver) isOwnerLocked(backend string, fence []byte) bool {
	return backend == d.status.Owner && len(fence) > 0 && bytes.Equal(fence, d.status.Fence)
}

// dropFormerOwner disconnects a backend that is no longer the owner.
func (d *Driver) dropFormerOwner() {
	if d.local != nil {
		return
	}

	d.notifyMu.Lock()
	defer d.notifyMu.Unlock()
	d.mu.Lock()
	a := d.active.Load()
	isFormerOwner := a != nil && !d.isOwnerLocked(a.backend, a.fence)
	d.mu.Unlock()
	if isFormerOwner {
		d.active.Store(nil)
		a.Down(link.ErrTakenOver)
	}
}

// activate connects a to the router, and delivers the buffered packets. The caller must hold
// notifyMu.
func (r *relay) activate(router sealed.Router, a *attachment) {
	a.Up(router)
	a.Health(r.canSend, r.suspected)

	r.holdMu.Lock()
	defer r.holdMu.Unlock()
	for _, p := range r.held {
		if time.Since(p.at) > maxHeldAge || a.Receive(p.tunnel, p.garlic) != nil {
			r.dropped.Add(1)
		}
	}
	r.held = nil
	r.heldBytes = 0
	r.active.Store(a)
}

func (r *relay) routerUp(router sealed.Router, sends, suspected bool) {
	r.notifyMu.Lock()
	defer r.notifyMu.Unlock()
	changed := sends != r.canSend || suspected != r.suspected
	r.canSend = sends
	r.suspected = suspected
	if a := r.active.Load(); a != nil && changed {
		a.Health(sends, suspected)
	} else if a == nil && r.local != nil {
		r.activate(router, r.local)
	}
}

func (r *relay) routerDown(err error) {
	r.notifyMu.Lock()
	defer r.notifyMu.Unlock()
	r.canSend = false
	r.suspected = false
	if a := r.active.Swap(nil); a != nil {
		a.Down(err)
	} else if r.local != nil {
		r.local.Down(err)
	}
}

func (r *relay) receive(tunnel uint32, garlic []byte) {
	r.packetsIn.Add(1)
	a := r.active.Load()
	if a == nil {
		a = r.hold(tunnel, garlic)
	}
	if a != nil && a.Receive(tunnel, garlic) != nil {
		r.dropped.Add(1)
	}
}

// hold buffers a packet for the next owner, and returns nil. If an owner has attached in the
// meantime, hold returns that owner instead.
func (r *relay) hold(tunnel uint32, garlic []byte) *attachment {
	const overhead = 64 // approximate size of a heldPacket
	r.holdMu.Lock()
	defer r.holdMu.Unlock()
	if a := r.active.Load(); a != nil {
		return a
	}

	r.held = append(r.held, heldPacket{time.Now(), tunnel, bytes.Clone(garlic)})
	r.heldBytes += overhead + len(garlic)
	for r.heldBytes > maxHeldBytes {
		r.heldBytes -= overhead + len(r.held[0].garlic)
		r.held = r.held[1:]
		r.dropped.Add(1)
	}
	return nil
}

func (r *relay) sendStatus(id uint32, err error) {
	if err != nil {
		r.dropped.Add(1)
	}
	if a := r.active.Load(); a != nil {
		a.Status(id, err)
	}
}

// SendPacket implements sealed.Router.
func (d *Driver) SendPacket(p link.Packet) error {
	err := link.ErrNoTunnel
	if s := d.session.Load(); s != nil {
		err = (*s).SendPacket(p)
		if errors.Is(err, link.ErrRefused) && d.local == nil { // a remote owner cannot retry this packet elsewhere
			err = (*s).SendPacket(p)
		}
	}

	if err == nil {
		d.packetsOut.Add(1)
	} else if d.local == nil { // a local owner tries another router
		d.dropped.Add(1)
	}
	return err
}

// FindSigned implements sealed.Router.
func (d *Driver) FindSigned(ctx context.Context, remote i2p.Hash) ([]byte, error) {
	if s := d.session.Load(); s != nil {
		return (*s).FindSigned(ctx, remote)
	}
	return nil, link.ErrNoTunnel
}

// Capacity implements sealed.Router.
func (d *Driver) Capacity() (send, receive int) {
	if s := d.session.Load(); s != nil {
		return (*s).Capacity()
	}
	return 0, 0
}

// RoundTrip implements sealed.Router.
func (d *Driver) RoundTrip() time.Duration {
	if s := d.session.Load(); s != nil {
		return (*s).RoundTrip()
	}
	return 0
}

var _ sealed.Router = (*Driver)(nil)
