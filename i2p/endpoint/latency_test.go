package endpoint_test

import (
	"cmp"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// roundTrip is typical of the public network.
const roundTrip = 1400 * time.Millisecond

// A wan is a site on several routers, in a network with latency.
type wan struct {
	*fakeNetwork
	ctx     context.Context
	t       *testing.T
	site    *streamingParty
	routers []*fakeRouter
}

// onWAN runs a test against a site on the given number of routers. serve handles each of the site's
// streams.
func onWAN(t *testing.T, routers int, serve func(net.Conn), test func(*testing.T, *wan)) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		network.delay = roundTrip / 2
		w := &wan{fakeNetwork: network, ctx: ctx, t: t}
		w.start(newHost(ctx, t, false), routers, serve)
		test(t, w)
		w.site.stack.Close()
		time.Sleep(time.Second) // let serve return
	})
}

func (w *wan) start(site *streamingParty, routers int, serve func(net.Conn)) {
	w.site, w.routers = site, nil
	for range routers {
		w.routers = append(w.routers, w.join(w.ctx, site))
	}
	ln, err := site.stack.Listen(80)
	if err != nil {
		w.t.Fatal(err)
	}
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()
	time.Sleep(time.Second)
}

// visitor returns a Destination that publishes no LeaseSet, and its router.
func (w *wan) visitor() (*streamingParty, *fakeRouter) {
	h := newHost(w.ctx, w.t, true)
	r := w.join(w.ctx, h)
	time.Sleep(time.Second)
	return h, r
}

func (w *wan) dial(from *streamingParty) net.Conn {
	return from.dial(w.ctx, w.t, w.site.keys.Destination)
}

// servingRouter returns the router of the site's only visitor.
func (w *wan) servingRouter() *fakeRouter {
	for i, s := range w.site.endpoint.Stats() {
		if s.Remotes > 0 {
			return w.routers[i]
		}
	}
	w.t.Fatal("no router has a visitor")
	return nil
}

// failTunnel makes a router's tunnel stop working, and makes the router replace it.
func (w *wan) failTunnel(r *fakeRouter) {
	w.mu.Lock()
	w.byTunnel[r.lease.Tunnel] = nil
	w.mu.Unlock()
	r.replaceTunnel(w.site)
}

// hasLease reports whether the visitor's copy of the site's LeaseSet lists r's tunnel.
func (w *wan) hasLease(visitor *streamingParty, r *fakeRouter) bool {
	return slices.ContainsFunc(visitor.endpoint.LeaseSet(w.site.keys.Destination.Hash()).Leases, r.lease.SameTunnel)
}

func echo(conn net.Conn) { io.Copy(conn, conn) }

// trickle writes 1,500 bytes every 100 ms until a write fails.
func trickle(conn net.Conn) {
	for err := error(nil); err == nil; time.Sleep(100 * time.Millisecond) {
		_, err = conn.Write(make([]byte, 1500))
	}
}

// sendByte sends a byte, and checks that it arrives within the timeout.
func sendByte(t *testing.T, from, to net.Conn, timeout time.Duration) {
	t.Helper()
	to.SetReadDeadline(time.Now().Add(timeout))
	from.Write([]byte{1})
	if _, err := to.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
}

// longestPause reads from conn for the given duration, and returns the longest wait for data.
func longestPause(t *testing.T, conn net.Conn, duration time.Duration) (pause time.Duration) {
	t.Helper()
	b := make([]byte, 1<<20)
	for end, last := time.Now().Add(duration), time.Now(); last.Before(end); last = time.Now() {
		if _, err := conn.Read(b); err != nil {
			t.Fatal(err)
		}
		pause = max(pause, time.Since(last))
	}
	return pause
}

func TestParallelFirstRequests(t *testing.T) {
	const size = 60_000
	onWAN(t, 3, func(conn net.Conn) { conn.Write(make([]byte, size)) }, func(t *testing.T, w *wan) {
		visitor, _ := w.visitor()
		start := time.Now()
		var wg sync.WaitGroup
		for range 6 {
			wg.Go(func() {
				if _, err := io.ReadFull(w.dial(visitor), make([]byte, size)); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if took, retransmits := time.Since(start), w.site.stack.Stats().Retransmits; took > 5*roundTrip || retransmits > 0 {
			t.Errorf("six files took %v with %d retransmissions, want at most %v and none", took, retransmits, 5*roundTrip)
		}
	})
}

func TestFailoverPause(t *testing.T) {
	const suspectTimeout, lossTimeout = 1300 * time.Millisecond, 6 * time.Second // the values for a distant router
	for name, limit := range map[string]time.Duration{"killed": 2 * roundTrip, "black hole": 4 * roundTrip} {
		onWAN(t, 3, trickle, func(t *testing.T, w *wan) {
			visitor, _ := w.visitor()
			conn := w.dial(visitor)
			longestPause(t, conn, 30*time.Second)
			r := w.servingRouter()
			r.hung.Store(true)
			go func() {
				if name == "black hole" {
					time.Sleep(suspectTimeout)
					w.site.publisher.Doubt(r.link, true)
					time.Sleep(lossTimeout - suspectTimeout)
				}
				w.site.publisher.Forget(r.link)
				r.link.Close()
			}()
			if pause := longestPause(t, conn, 30*time.Second); pause > limit {
				t.Errorf("%s: the download paused for %v, want at most %v", name, pause, limit)
			}
		})
	}
}

// watchFlows returns a function that counts the site's outbound tunnels that carry data. The first
// tunnel loses tenths out of every ten messages.
func (w *wan) watchFlows(tenths int) (count func() int) {
	random, flows, first := rand.New(rand.NewPCG(1, 2)), map[uint64]int{}, uint64(0)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.shouldDrop = func(from *fakeRouter, flow uint64) bool {
		if !slices.Contains(w.routers, from) {
			return false
		}
		first, flows[flow] = cmp.Or(first, flow), flows[flow]+1
		return flow == first && random.IntN(10) < tenths
	}
	return func() (used int) {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, messages := range flows {
			if messages > probesPerPath {
				used++
			}
		}
		return used
	}
}

// TestLossyPathIsLeft checks that a congested path is abandoned although it is never silent. That
// requires a packet to be lost twice, which is a matter of chance: about one run in 30 needs more
// than four round trips.
func TestLossyPathIsLeft(t *testing.T) {
	const runs = 11
	late := 0
	for range runs {
		onWAN(t, 1, trickle, func(t *testing.T, w *wan) {
			visitor, _ := w.visitor()
			conn := w.dial(visitor)
			longestPause(t, conn, 10*time.Second)
			paths := w.watchFlows(4)
			if time.Sleep(4 * roundTrip); paths() == 1 {
				late++
				time.Sleep(4 * roundTrip)
			}
			if paths() != 2 {
				t.Errorf("%d paths were used, want 2", paths())
			}
		})
	}
	if late > runs/2 {
		t.Errorf("%d of %d runs kept the path for over four round trips, want at most half", late, runs)
	}
}

// TestWorkingPathIsKept checks that a working path is kept for a visitor's next page, although i2pd
// never acks the CLOSE that is sent in reply to its own.
func TestWorkingPathIsKept(t *testing.T) {
	onWAN(t, 1, echo, func(t *testing.T, w *wan) {
		visitor, r := w.visitor()
		conn := w.dial(visitor)
		sendByte(t, conn, conn, 2*roundTrip)
		time.Sleep(2 * roundTrip)
		paths := w.watchFlows(0)
		conn.Close()
		r.hung.Store(true)
		if time.Sleep(time.Minute); paths() != 1 {
			t.Errorf("%d paths were used, want 1", paths())
		}
	})
}

// TestSuspicionIsCheap checks that a suspicion publishes nothing, and affects only the suspected
// router's visitors.
func TestSuspicionIsCheap(t *testing.T) {
	onWAN(t, 3, trickle, func(t *testing.T, w *wan) {
		visitor, _ := w.visitor()
		conn := w.dial(visitor)
		longestPause(t, conn, 10*time.Second)
		serving, stores := w.servingRouter(), w.stores.Load()
		suspect := func(r *fakeRouter) {
			w.site.publisher.Doubt(r.link, true)
			longestPause(t, conn, time.Second)
			w.site.publisher.Doubt(r.link, false)
			longestPause(t, conn, 30*time.Second)
		}
		for _, r := range w.routers {
			if r == serving {
				continue
			}
			if suspect(r); !w.hasLease(visitor, r) || w.site.stack.Stats().Retransmits > 0 {
				t.Error("suspecting another router removed its lease from the visitor or caused retransmissions")
			}
		}
		suspect(serving)
		if n := w.site.stack.Stats().Retransmits; w.hasLease(visitor, serving) || n > 2 {
			t.Errorf("visitor still has the suspected router's lease: %v, %d retransmissions; want false and at most 2", w.hasLease(visitor, serving), n)
		}
		if n := w.stores.Load() - stores; n != 0 {
			t.Errorf("%d LeaseSets were published because of suspicions, want 0", n)
		}
	})
}

// TestIdleStream checks that either side can write to a stream that was idle for hours, although
// the visitor is not in the netDB.
func TestIdleStream(t *testing.T) {
	accepted := make(chan net.Conn, 1)
	onWAN(t, 1, func(conn net.Conn) { accepted <- conn; echo(conn) }, func(t *testing.T, w *wan) {
		visitor, r := w.visitor()
		conn := w.dial(visitor)
		server := <-accepted
		for _, writer := range []net.Conn{server, conn} {
			for range 20 {
				time.Sleep(time.Until(r.lease.End) - 25*time.Second)
				r.replaceTunnel(visitor)
				w.routers[0].replaceTunnel(w.site)
			}
			time.Sleep(3 * time.Minute)
			sendByte(t, writer, conn, 2*roundTrip)
		}
		if n := w.site.endpoint.Stats()[0].MessagesOut; n > 600 {
			t.Errorf("%d messages in six idle hours, want at most 600", n)
		}
	})
}

// TestServerRestarted checks that a client reconnects to a server that restarts with new tunnels
// and without its sessions, while its old leases are still valid.
func TestServerRestarted(t *testing.T) {
	onWAN(t, 1, echo, func(t *testing.T, w *wan) {
		visitor, _ := w.visitor()
		conn := w.dial(visitor)
		sendByte(t, conn, conn, 2*roundTrip)
		time.Sleep(time.Minute)
		w.routers[0].hung.Store(true)
		w.start(startHost(w.ctx, t, w.site.keys, false), 1, echo)
		start, lookups := time.Now(), w.lookups.Load()
		conn = w.dial(visitor)
		sendByte(t, conn, conn, 2*roundTrip)
		if took, n := time.Since(start), w.lookups.Load()-lookups; took > 15*time.Second || n != 1 {
			t.Errorf("reconnected after %v and %d lookups, want at most 15s and 1 lookup", took, n)
		}
	})
}

func TestLeaseEndsEarly(t *testing.T) {
	for _, open := range []bool{true, false} {
		onWAN(t, 3, echo, func(t *testing.T, w *wan) {
			visitor, _ := w.visitor()
			if conn := w.dial(visitor); !open {
				conn.Close()
			}
			time.Sleep(time.Minute)
			r := w.servingRouter()
			w.failTunnel(r)
			if time.Sleep(roundTrip); !w.hasLease(visitor, r) {
				t.Errorf("stream open: %v: the visitor still has the dead lease", open)
			}
		})
	}
}

func TestCheck(t *testing.T) {
	onWAN(t, 1, echo, func(t *testing.T, w *wan) {
		p, r := w.site.publisher, w.routers[0]
		report := func(lifetime time.Duration, publish func(context.Context, []byte) error) func() {
			return func() { p.Report(r.link, []i2p.Lease{{Tunnel: 99, End: time.Now().Add(lifetime)}}, publish) }
		}
		for want, fault := range map[string]func(){
			"no router has an inbound tunnel": func() { p.Report(r.link, nil, nil) },
			"check the clocks":                report(time.Hour, w.publish),
			"the netDB has no LeaseSet":       report(9*time.Minute, func(context.Context, []byte) error { return io.EOF }),
		} {
			fault()
			time.Sleep(50 * time.Second)
			if err := p.Check(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Check = %v, want an error that contains %q", err, want)
			}
			r.replaceTunnel(w.site)
			time.Sleep(time.Second)
			for range 3 { // a renewal is not a fault
				if err := p.Check(); err != nil {
					t.Errorf("Check after recovering from %q = %v, want nil", want, err)
				}
				r.replaceTunnel(w.site)
				time.Sleep(10 * time.Second)
			}
		}
	})
}
