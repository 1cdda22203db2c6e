package endpoint_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/capacity"
	"github.com/onelease/onelease/test/switches"
)

// limitRouters adds routers without a lease until the site has the given number, and limits each to
// the bandwidth, with a queue in both directions.
func (w *wan) limitRouters(routers, bandwidth int) {
	for len(w.routers) < routers {
		r := &fakeRouter{net: w.fakeNetwork}
		r.link, w.routers = w.site.endpoint.Connect("", r), append(w.routers, r)
	}
	for _, r := range w.routers {
		r.limit.Store(int64(bandwidth))
	}
	in, out := map[*fakeRouter]time.Time{}, map[*fakeRouter]time.Time{}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queueDelay = func(from, to *fakeRouter, _ uint64, size int) time.Duration {
		r, busy := from, out
		if to.limit.Load() > 0 {
			r, busy = to, in
		}
		wait := max(time.Until(busy[r]), 0) + time.Duration(capacity.Cost(size))*time.Second/time.Duration(r.limit.Load())
		busy[r] = time.Now().Add(wait)
		return wait
	}
}

// startVisitors makes each of n new visitors use a stream until stop is called.
func (w *wan) startVisitors(n int, use func(net.Conn)) (visitors []*streamingParty, stop func()) {
	time.Sleep(time.Minute) // wait until the netDB has all leases
	var running sync.WaitGroup
	for range n {
		v := newHost(w.ctx, w.t, true)
		w.join(w.ctx, v)
		visitors = append(visitors, v)
		time.Sleep(20 * time.Millisecond)
		running.Go(func() {
			time.Sleep(time.Second)
			use(w.dial(v))
		})
	}
	return visitors, func() {
		for _, v := range visitors {
			v.stack.Close()
		}
		running.Wait()
	}
}

func discard(conn net.Conn) { io.Copy(io.Discard, conn) }

// TestManyRouters checks that downloads reach three quarters of the total bandwidth, although few
// routers have a lease and some are slow. ONELEASE_SOAK adds the large sites.
func TestManyRouters(t *testing.T) {
	switches.SkipUnlessLong(t)
	type site struct{ routers, leases, bandwidth, slow int } // slow routers have a quarter of the bandwidth
	sites := []site{{6, 3, defaultBandwidth / 2, 2}}
	if os.Getenv("ONELEASE_SOAK") != "" {
		sites = append(sites, site{3, 3, defaultBandwidth, 0}, site{20, 5, defaultBandwidth, 0}, site{100, 16, defaultBandwidth, 0})
	}
	for _, c := range sites {
		t.Run(fmt.Sprint(c.routers), func(t *testing.T) {
			onWAN(t, c.leases, writeForever, func(t *testing.T, w *wan) {
				w.limitRouters(c.routers, c.bandwidth)
				for _, r := range w.routers[c.routers-c.slow:] {
					r.limit.Store(int64(c.bandwidth / 4))
				}
				visitors, stop := w.startVisitors(2*c.routers+4*c.slow, discard)
				defer stop()
				receivedAfter := func(d time.Duration) (n uint64) {
					time.Sleep(d)
					for _, v := range visitors {
						n += v.stack.Stats().BytesIn
					}
					return n
				}
				before := receivedAfter(30 * time.Second)
				rate, inbound := int(receivedAfter(10*time.Second)-before)/10, 0.0
				for _, s := range w.site.endpoint.Stats() {
					inbound = max(inbound, s.LoadIn)
				}
				percent := rate / ((4*c.routers - 3*c.slow) * c.bandwidth / 400)
				t.Logf("%d KiB/s, %d %% of the limits; highest inbound load %.2f", rate>>10, percent, inbound)
				if percent < 75 || w.site.endpoint.Usage().InboundLimited {
					t.Errorf("downloads use %d%% of the bandwidth with InboundLimited = %v, want at least 75%% without InboundLimited", percent, w.site.endpoint.Usage().InboundLimited)
				}
			})
		})
	}
}

func TestInboundLimited(t *testing.T) {
	onWAN(t, 1, discard, func(t *testing.T, w *wan) {
		w.limitRouters(4, 64<<10)
		_, stop := w.startVisitors(4, writeForever)
		time.Sleep(20 * time.Second)
		during := w.site.endpoint.Usage().InboundLimited
		stop()
		time.Sleep(20 * time.Second)
		if after := w.site.endpoint.Usage().InboundLimited; !during || after {
			t.Errorf("InboundLimited = %v during uploads and %v afterwards, want true and false", during, after)
		}
	})
}

func TestCongestedRouterIsAvoided(t *testing.T) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		w := &wan{fakeNetwork: network, ctx: ctx, t: t}
		w.start(newHost(ctx, t, false), 1, echo)
		listed := w.routers[0]
		w.site.endpoint.Connect("local", &fakeRouter{net: network})
		visit := func(visitors int, roundTrip time.Duration) (atListed int) {
			listed.roundTrip.Store(int64(roundTrip))
			before := w.site.endpoint.Stats()[0].Remotes
			for range visitors {
				visitor, _ := w.visitor()
				conn := w.dial(visitor)
				sendByte(t, conn, conn, 10*time.Second)
			}
			return w.site.endpoint.Stats()[0].Remotes - before
		}

		visit(1, 60*time.Millisecond)
		if got := visit(30, 300*time.Millisecond); got > 7 {
			t.Errorf("the congested router got %d of 30 visitors, want hardly any", got)
		}
		if got := visit(30, 60*time.Millisecond); got < 3 {
			t.Errorf("the recovered router got %d of 30 visitors, want about half", got)
		}
		w.site.stack.Close()
		time.Sleep(time.Second)
	})
}

// TestLocalRouterIsPreferred checks that successive visitors who arrive through a distant router are answered
// through a local one, unless that one has much less bandwidth, and that a crowd uses both.
func TestLocalRouterIsPreferred(t *testing.T) {
	for localLimit, wantLocal := range map[int64]bool{1 << 20: true, 1 << 10: false} {
		withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
			w := &wan{fakeNetwork: network, ctx: ctx, t: t}
			w.start(newHost(ctx, t, false), 1, echo)
			listed := w.routers[0]
			listed.limit.Store(1 << 20)
			listed.roundTrip.Store(int64(60 * time.Millisecond))
			local := &fakeRouter{net: network}
			local.limit.Store(localLimit)
			w.site.endpoint.Connect("local", local)
			visit := func(visitors int, pause time.Duration) (atLocal int) {
				for range visitors {
					visitor, _ := w.visitor()
					conn := w.dial(visitor)
					sendByte(t, conn, conn, 10*time.Second)
					time.Sleep(pause)
				}
				return w.site.endpoint.Stats()[1].Remotes
			}
			const few, crowd = 8, 40
			if got := visit(few, 6*time.Second); (got == few) != wantLocal {
				t.Errorf("local router with %d B/s has %d of %d visitors, want all = %v", localLimit, got, few, wantLocal)
			}
			if got := visit(crowd, 0) - few; wantLocal && (got < crowd/8 || got > crowd*7/8) {
				t.Errorf("local router has %d of %d further visitors, want about half", got, crowd)
			}
			w.site.stack.Close()
			time.Sleep(time.Second)
		})
	}
}
