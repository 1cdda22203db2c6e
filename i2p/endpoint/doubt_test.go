package endpoint_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
)

// A fakeNetwork is a network in which each router has one tunnel with a fixed delay.
type fakeNetwork struct {
	mu        sync.Mutex
	byTunnel  map[uint32]*fakeRouter
	leaseSets map[i2p.Hash]*i2p.LeaseSet2
	delay     time.Duration // one way

	shouldDrop func(from *fakeRouter, flow uint64) bool // may be nil
	// queueDelay, if set, returns how long a message is queued before the delay starts.
	queueDelay func(from, to *fakeRouter, flow uint64, size int) time.Duration

	lookups, stores atomic.Int32
}

// A fakeRouter is a router in a fakeNetwork.
type fakeRouter struct {
	net       *fakeNetwork
	hung      atomic.Bool
	limit     atomic.Int64 // the bandwidth that it reports
	roundTrip atomic.Int64 // the round trip that it reports
	sendsFrom atomic.Int64 // when it has an outbound tunnel, in Unix nanoseconds
	link      *endpoint.Link
	lease     i2p.Lease
	messages  chan message
}

// A message is a garlic message in transit to a fakeRouter.
type message struct {
	tunnel uint32
	garlic []byte
	due    time.Time
}

const defaultDelay = 20 * time.Millisecond

// withNetwork runs a test in a fakeNetwork, on synctest's virtual clock.
func withNetwork(t *testing.T, test func(ctx context.Context, t *testing.T, network *fakeNetwork)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		test(ctx, t, &fakeNetwork{delay: defaultDelay, byTunnel: map[uint32]*fakeRouter{}, leaseSets: map[i2p.Hash]*i2p.LeaseSet2{}})
	})
}

// join connects a Destination to a new router.
func (n *fakeNetwork) join(ctx context.Context, h *streamingParty) *fakeRouter {
	r := &fakeRouter{net: n, messages: make(chan message, 10_000)}
	r.link = h.endpoint.Connect("", r)
	h.links = append(h.links, r.link)
	r.replaceTunnel(h)
	go func() {
		for {
			var m message
			select {
			case m = <-r.messages:
			case <-ctx.Done():
				return
			}
			select {
			case <-time.After(time.Until(m.due)):
			case <-ctx.Done():
				return
			}
			if !r.hung.Load() {
				r.link.ReceiveFrom(m.tunnel, m.garlic)
			}
		}
	}()
	return r
}

// replaceTunnel reports a new tunnel that replaces the router's previous one.
func (r *fakeRouter) replaceTunnel(h *streamingParty) {
	r.net.mu.Lock()
	lease := i2p.Lease{Tunnel: uint32(len(r.net.byTunnel) + 1), End: time.Now().Add(9 * time.Minute)}
	r.lease, r.net.byTunnel[lease.Tunnel] = lease, r
	r.net.mu.Unlock()
	h.publisher.Report(r.link, []i2p.Lease{lease}, r.net.publish)
}

func (n *fakeNetwork) publish(_ context.Context, signed []byte) error {
	n.stores.Add(1)
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leaseSets[ls.Destination.Hash()] = ls
	return nil
}

func (r *fakeRouter) Send(to i2p.Lease, flow uint64, garlic []byte) error {
	if time.Now().UnixNano() < r.sendsFrom.Load() {
		return errors.New("no outbound tunnel")
	}
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	if r.net.shouldDrop != nil && r.net.shouldDrop(r, flow) {
		return nil
	}
	if end := r.net.byTunnel[to.Tunnel]; end != nil && !r.hung.Load() && time.Now().Before(to.End) {
		var wait time.Duration
		if r.net.queueDelay != nil {
			wait = r.net.queueDelay(r, end, flow, len(garlic))
		}
		m := message{to.Tunnel, bytes.Clone(garlic), time.Now().Add(wait + r.net.delay)}
		if wait == 0 {
			end.messages <- m
		} else {
			time.AfterFunc(wait, func() { end.messages <- m })
		}
	}
	return nil
}

func (r *fakeRouter) Capacity() (send, receive int) { return int(r.limit.Load()), int(r.limit.Load()) }

func (r *fakeRouter) RoundTrip() time.Duration { return time.Duration(r.roundTrip.Load()) }

func (r *fakeRouter) FindLeaseSet(_ context.Context, remote i2p.Hash) (*i2p.LeaseSet2, error) {
	r.net.lookups.Add(1)
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	if ls := r.net.leaseSets[remote]; ls != nil {
		return ls, nil
	}
	return nil, i2p.ErrNotFound
}

// TestDoubt checks that a download resumes soon after its router comes under suspicion, and that
// the router is not dropped: once it responds again, it returns to the LeaseSet.
func TestDoubt(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		const (
			writeInterval = 10 * time.Millisecond  // time between writes
			suspectDelay  = 200 * time.Millisecond // time from the hang to the suspicion
		)
		site, visitor := newHost(ctx, t, false), newHost(ctx, t, true)
		routers := []*fakeRouter{network.join(ctx, site), network.join(ctx, site), network.join(ctx, site)}
		network.join(ctx, visitor)
		for _, h := range []*streamingParty{site, visitor} {
			if err := h.endpoint.Ready(ctx); err != nil {
				t.Fatal(err)
			}
		}
		ln, err := site.stack.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			conn, err := ln.Accept()
			for err == nil && ctx.Err() == nil {
				_, err = conn.Write(make([]byte, 1000))
				select {
				case <-time.After(writeInterval):
				case <-ctx.Done():
				}
			}
		}()
		conn := visitor.dial(ctx, t, site.keys.Destination)
		readLongestPause := func(duration time.Duration) (pause time.Duration) {
			b := make([]byte, 64<<10)
			for end, last := time.Now().Add(duration), time.Now(); last.Before(end); last = time.Now() {
				if _, err := conn.Read(b); err != nil && err != io.EOF {
					t.Fatal(err)
				}
				pause = max(pause, time.Since(last))
			}
			return pause
		}
		readLongestPause(5 * time.Second)
		busiest := 0
		for i, s := range site.endpoint.Stats() {
			if s.Remotes > 0 {
				busiest = i
			}
		}
		lost := routers[busiest]
		lost.hung.Store(true)
		time.AfterFunc(suspectDelay, func() {
			if err := site.publisher.Doubt(lost.link, true); err != nil {
				t.Error(err)
			}
		})
		if pause := readLongestPause(10 * time.Second); pause > suspectDelay+5*defaultDelay {
			t.Errorf("download paused for %v, want at most %v", pause, suspectDelay+5*defaultDelay)
		}
		if n := site.publisher.Status().Leases; n != 2 {
			t.Errorf("%d leases while one of three routers is suspected, want 2", n)
		}
		lost.hung.Store(false)
		if err := site.publisher.Doubt(lost.link, false); err != nil {
			t.Error(err)
		}
		if pause := readLongestPause(10 * time.Second); pause > 5*defaultDelay {
			t.Errorf("download paused for %v when the router recovered, want at most %v", pause, 5*defaultDelay)
		}
		if n := site.publisher.Status().Leases; n != 3 {
			t.Errorf("%d leases after the router recovered, want 3", n)
		}
	})
}
