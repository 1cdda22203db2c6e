package endpoint_test

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/capacity"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/test/switches"
)

// laterRate runs a minute of downloads while all paths but the first are slow. Twelve minutes later,
// when every path carries 100 kB/s, it measures the rate of four downloads. With keepOpen, the visitor
// holds one idle stream open throughout.
func laterRate(t *testing.T, keepOpen bool) (rate int) {
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		network.delay = roundTrip / 2
		w := &wan{fakeNetwork: network, ctx: ctx, t: t}
		w.start(startHostWith(ctx, t, endpoint.Config{}, keys, false), 3, func(conn net.Conn) {
			b := make([]byte, 1)
			for _, err := conn.Read(b); err == nil; _, err = conn.Read(b) {
				if b[0] == 'd' {
					writeForever(conn)
				}
				conn.Write(b)
			}
		})
		visitor, visitorRouter := w.visitor()
		numbers, busy, good := map[uint64]int{}, map[uint64]time.Time{}, false
		w.mu.Lock()
		w.queueDelay = func(from, _ *fakeRouter, flow uint64, size int) time.Duration {
			if from == visitorRouter {
				return 0
			}
			if _, known := numbers[flow]; !known {
				numbers[flow] = len(numbers)
			}
			bandwidth := []int{1_000_000, 32_000}[min(numbers[flow], 1)]
			if good {
				bandwidth = 100_000
			}
			wait := max(time.Until(busy[flow]), 0) + time.Duration(capacity.Cost(size))*time.Second/time.Duration(bandwidth)
			busy[flow] = time.Now().Add(wait)
			return wait
		}
		w.mu.Unlock()
		download := func(streams int) int {
			before, end := visitor.stack.Stats().BytesIn, time.Now().Add(time.Minute)
			var wg sync.WaitGroup
			for range streams {
				wg.Go(func() {
					conn := w.dial(visitor)
					defer conn.Close()
					conn.Write([]byte{'d'})
					conn.SetReadDeadline(end)
					io.Copy(io.Discard, conn)
				})
			}
			wg.Wait()
			return int(visitor.stack.Stats().BytesIn-before) / 60
		}
		idle := w.dial(visitor)
		sendByte(t, idle, idle, time.Minute)
		download(8)
		for range 24 {
			sendByte(t, idle, idle, time.Minute)
			time.Sleep(30 * time.Second)
			for _, r := range w.routers {
				r.replaceTunnel(w.site)
			}
			visitorRouter.replaceTunnel(visitor)
		}
		sendByte(t, idle, idle, time.Minute)
		if !keepOpen {
			idle.Close()
		}
		time.Sleep(40 * time.Second)
		w.mu.Lock()
		good = true
		w.mu.Unlock()
		rate = download(4)
		w.site.stack.Close()
		time.Sleep(time.Second)
	})
	return rate
}

// TestSlowPathsAreForgotten checks that slow paths no longer limit a visitor once their tunnels have
// expired, although one of its streams has stayed open.
func TestSlowPathsAreForgotten(t *testing.T) {
	switches.SkipUnlessLong(t) // minutes of downloads
	open, closed := laterRate(t, true), laterRate(t, false)
	t.Logf("%d B/s with an idle stream open, %d B/s without", open, closed)
	if open < closed*2/3 {
		t.Errorf("rate with an idle stream open = %d B/s, want at least two thirds of the %d without", open, closed)
	}
}
