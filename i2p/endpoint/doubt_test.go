package endpoint_test

import (
	"bytes"
	"context"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
)

// lanes are a network in which each router has one tunnel, of a fixed delay.
type lanes struct {
	mu        sync.Mutex
	byTunnel  map[uint32]*lane
	leaseSets map[i2p.Hash]*i2p.LeaseSet2
	delay     time.Duration // one way

	lose func(from *lane, flow uint64) bool // may be nil
	// queue, if set, returns how long a message waits before it takes its delay.
	queue func(from, to *lane, flow uint64, size int) time.Duration

	lookups, stores atomic.Int32
}

// A lane is a router in it.
type lane struct {
	net      *lanes
	hung     atomic.Bool
	limit    atomic.Int64 // the bandwidth that it reports
	link     *endpoint.Link
	lease    i2p.Lease
	messages chan message
}

type message struct {
	tunnel uint32
	garlic []byte
	due    time.Time
}

const laneDelay = 20 * time.Millisecond

// onLanes runs a test in such a network, in synctest's time.
func onLanes(t *testing.T, test func(ctx context.Context, t *testing.T, network *lanes)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		test(ctx, t, &lanes{delay: laneDelay, byTunnel: map[uint32]*lane{}, leaseSets: map[i2p.Hash]*i2p.LeaseSet2{}})
	})
}

// join connects a Destination to a router of its own.
func (n *lanes) join(ctx context.Context, h *host) *lane {
	r := &lane{net: n, messages: make(chan message, 10_000)}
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

// replaceTunnel lists a new tunnel instead of the router's last one.
func (r *lane) replaceTunnel(h *host) {
	r.net.mu.Lock()
	lease := i2p.Lease{Tunnel: uint32(len(r.net.byTunnel) + 1), End: time.Now().Add(9 * time.Minute)}
	r.lease, r.net.byTunnel[lease.Tunnel] = lease, r
	r.net.mu.Unlock()
	h.publisher.Report(r.link, []i2p.Lease{lease}, r.net.publish)
}

func (n *lanes) publish(_ context.Context, signed []byte) error {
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

func (r *lane) Send(to i2p.Lease, flow uint64, garlic []byte) error {
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	if r.net.lose != nil && r.net.lose(r, flow) {
		return nil
	}
	if end := r.net.byTunnel[to.Tunnel]; end != nil && !r.hung.Load() && time.Now().Before(to.End) {
		var wait time.Duration
		if r.net.queue != nil {
			wait = r.net.queue(r, end, flow, len(garlic))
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

func (r *lane) Capacity() (send, receive int) { return int(r.limit.Load()), int(r.limit.Load()) }

func (r *lane) FindLeaseSet(_ context.Context, remote i2p.Hash) (*i2p.LeaseSet2, error) {
	r.net.lookups.Add(1)
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	if ls := r.net.leaseSets[remote]; ls != nil {
		return ls, nil
	}
	return nil, i2p.ErrNotFound
}

// A download goes on soon after its router is suspected, which is not given up: once it answers again
// it is in the LeaseSet as before.
func TestDoubt(t *testing.T) {
	onLanes(t, func(ctx context.Context, t *testing.T, network *lanes) {
		const (
			every = 10 * time.Millisecond  // comes some data
			hangs = 200 * time.Millisecond // until it is suspected
		)
		site, visitor := newHost(ctx, t, false), newHost(ctx, t, true)
		routers := []*lane{network.join(ctx, site), network.join(ctx, site), network.join(ctx, site)}
		network.join(ctx, visitor)
		for _, h := range []*host{site, visitor} {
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
				case <-time.After(every):
				case <-ctx.Done():
				}
			}
		}()
		conn := visitor.dial(ctx, t, site.keys.Destination)
		longest := func(lasts time.Duration) (pause time.Duration) {
			b := make([]byte, 64<<10)
			for end, last := time.Now().Add(lasts), time.Now(); last.Before(end); last = time.Now() {
				if _, err := conn.Read(b); err != nil && err != io.EOF {
					t.Fatal(err)
				}
				pause = max(pause, time.Since(last))
			}
			return pause
		}
		longest(5 * time.Second)
		busiest := 0
		for i, s := range site.endpoint.Stats() {
			if s.Remotes > 0 {
				busiest = i
			}
		}
		lost := routers[busiest]
		lost.hung.Store(true)
		time.AfterFunc(hangs, func() {
			if err := site.publisher.Doubt(lost.link, true); err != nil {
				t.Error(err)
			}
		})
		if pause := longest(10 * time.Second); pause > hangs+5*laneDelay {
			t.Errorf("the download paused for %v", pause)
		}
		if n := site.publisher.Status().Leases; n != 2 {
			t.Errorf("%d tunnels are listed while one router of three is suspected", n)
		}
		lost.hung.Store(false)
		if err := site.publisher.Doubt(lost.link, false); err != nil {
			t.Error(err)
		}
		if pause := longest(10 * time.Second); pause > 5*laneDelay {
			t.Errorf("the download paused for %v when the router answered again", pause)
		}
		if n := site.publisher.Status().Leases; n != 3 {
			t.Errorf("%d tunnels are listed once it answers", n)
		}
	})
}
