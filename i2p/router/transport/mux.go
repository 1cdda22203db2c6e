package transport

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/internal/stagger"
)

const (
	// fallbackDelay is the delay before the next transport is dialed concurrently. It allows for
	// one lost SYN, and leaves most of a message's lifetime for the fallback transport.
	fallbackDelay = 2 * time.Second

	// Limits on the messages that wait for one connection.
	maxWaiting      = 249
	maxWaitingBytes = 300_000
)

// A Mux combines transports. It sends on the first one that has a session, and dials them in order.
// Its choice never depends on the message, so it does not reveal which traffic is ours.
type Mux struct {
	transports []Transport
	onFailure  func(i2p.Hash, error)
	ctx        context.Context // canceled by Close
	cancel     context.CancelFunc
	dialing    sync.WaitGroup
	dropped    atomic.Uint64

	mu    sync.RWMutex
	dials map[i2p.Hash]*dial
}

// A dial is a connection attempt and the messages that wait for it.
type dial struct {
	waiting []i2np.Message
	bytes   int
	done    chan struct{}
	err     error // valid once done is closed
}

// NewMux returns a Mux that owns the transports. It calls failed when it drops messages because no
// transport could connect.
func NewMux(failed func(peer i2p.Hash, err error), transports ...Transport) *Mux {
	x := &Mux{transports: transports, onFailure: failed, dials: map[i2p.Hash]*dial{}}
	x.ctx, x.cancel = context.WithCancel(context.Background())
	return x
}

// Send queues a copy of a message without blocking, and connects if there is no session.
func (x *Mux) Send(to *i2p.RouterInfo, m i2np.Message) error {
	if err := x.SendConnected(to.Hash(), m); err != ErrNotConnected {
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	d, err := x.dialLocked(to)
	if err != nil {
		return err
	}
	return d.push(m)
}

// SendConnected is like Send, for a peer that is connected or being dialed.
func (x *Mux) SendConnected(to i2p.Hash, m i2np.Message) error {
	x.mu.RLock()
	dialing := x.dials[to] != nil
	x.mu.RUnlock()
	if dialing {
		x.mu.Lock()
		defer x.mu.Unlock()
		if d := x.dials[to]; d != nil {
			if _, connected := x.Remote(to); !connected {
				return d.push(m)
			}
			x.flushLocked(to, d) // the peer may have dialed us
		}
	}
	return x.send(to, m)
}

func (x *Mux) send(to i2p.Hash, m i2np.Message) error {
	for _, t := range x.transports {
		// NTCP2 would also accept the message for a dial that is still hanging.
		if _, connected := t.Remote(to); connected {
			if err := t.SendConnected(to, m); err != ErrNotConnected {
				return err
			}
		}
	}
	return ErrNotConnected
}

func (d *dial) push(m i2np.Message) error {
	if len(m.Body) > MaxBody {
		return ErrTooLong
	}
	if len(d.waiting) >= maxWaiting || d.bytes+len(m.Body) > maxWaitingBytes {
		return ErrFull
	}
	m.Body = slices.Clone(m.Body)
	d.waiting = append(d.waiting, m)
	d.bytes += len(m.Body)
	return nil
}

// flushLocked sends or drops the waiting messages, and reports whether it dropped any.
func (x *Mux) flushLocked(to i2p.Hash, d *dial) (dropped bool) {
	for _, m := range d.waiting {
		if x.send(to, m) != nil {
			x.dropped.Add(1)
			dropped = true
		}
	}
	d.waiting = nil
	d.bytes = 0
	return dropped
}

// Connect implements Transport.
func (x *Mux) Connect(ctx context.Context, to *i2p.RouterInfo) error {
	if _, connected := x.Remote(to.Hash()); connected {
		return nil
	}
	x.mu.Lock()
	d, err := x.dialLocked(to)
	x.mu.Unlock()
	if err != nil {
		return err
	}
	select {
	case <-d.done:
		return d.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (x *Mux) dialLocked(to *i2p.RouterInfo) (*dial, error) {
	if x.ctx.Err() != nil {
		return nil, ErrClosed
	}
	hash := to.Hash()
	if d := x.dials[hash]; d != nil {
		return d, nil
	}
	usable := slices.DeleteFunc(slices.Clone(x.transports), func(t Transport) bool { return !t.Reachable(to) })
	if len(usable) == 0 {
		return nil, ErrNoAddress
	}
	d := &dial{done: make(chan struct{})}
	x.dials[hash] = d
	x.dialing.Go(func() {
		_, d.err = stagger.First(x.ctx, fallbackDelay, usable, func(ctx context.Context, t Transport) (struct{}, error) {
			return struct{}{}, t.Connect(ctx, to)
		})
		if _, connected := x.Remote(hash); connected {
			d.err = nil
		}
		x.mu.Lock()
		delete(x.dials, hash)
		dropped := x.flushLocked(hash, d)
		x.mu.Unlock()
		close(d.done)
		if dropped && d.err != nil && x.ctx.Err() == nil {
			x.onFailure(hash, d.err)
		}
	})
	return d, nil
}

// Serve implements Transport.
func (x *Mux) Serve() {
	for _, t := range x.transports {
		t.Serve()
	}
}

// Reset implements Transport.
func (x *Mux) Reset() {
	for _, t := range x.transports {
		t.Reset()
	}
}

// Close implements Transport.
func (x *Mux) Close() (err error) {
	x.mu.Lock()
	x.cancel()
	x.mu.Unlock()
	for _, t := range x.transports {
		err = errors.Join(err, t.Close())
	}
	x.dialing.Wait()
	return err
}

// Reachable implements Transport.
func (x *Mux) Reachable(ri *i2p.RouterInfo) bool {
	return slices.ContainsFunc(x.transports, func(t Transport) bool { return t.Reachable(ri) })
}

// Remote returns the peer's address in the session that messages are sent on.
func (x *Mux) Remote(peer i2p.Hash) (netip.Addr, bool) {
	for _, t := range x.transports {
		if a, ok := t.Remote(peer); ok {
			return a, true
		}
	}
	return netip.Addr{}, false
}

// Peers returns each connected peer once, with the session that messages are sent on.
func (x *Mux) Peers() (all []Peer) {
	listed := map[i2p.Hash]bool{}
	for _, t := range x.transports {
		for _, p := range t.Peers() {
			if !listed[p.Router] {
				all = append(all, p)
				listed[p.Router] = true
			}
		}
	}
	return all
}

// Stats returns the sums over all transports.
func (x *Mux) Stats() Stats {
	sum := Stats{Dropped: x.dropped.Load()}
	for _, t := range x.transports {
		sum.Add(t.Stats())
	}
	return sum
}

var _ Transport = (*Mux)(nil)
