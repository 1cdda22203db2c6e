package endpoint_test

import (
	"cmp"
	"context"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/capacity"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/switches"
)

// writeForever writes to conn until a write fails.
func writeForever(conn net.Conn) {
	for b, err := make([]byte, 64<<10), error(nil); err == nil; {
		_, err = conn.Write(b)
	}
}

// probesPerPath is the maximum number of probes that a search sends through a path.
const probesPerPath = 2

// A download holds the statistics of a one-minute download.
type download struct {
	rate          int // bytes per second
	pause, queue  time.Duration
	retransmitted float64 // fraction of packets retransmitted
	paths         int     // paths that carried data
	probed        int     // paths that were only probed
	atOnce        int     // the most paths that carried data at the same time
	slowest       int     // rate of the slowest stream
	stalled       int     // streams that paused for two round trips
}

type countingConn struct {
	net.Conn
	read int
}

func (c *countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.read += n
	return n, err
}

// runDownload runs the given number of streams to one visitor. The site's nth path has the
// bandwidth rate(n) and an unbounded queue, like hops that are connected by TCP. A rate of 0 makes
// the path dead.
func runDownload(t *testing.T, config endpoint.Config, streams int, rate func(n int) int) (d download) {
	switches.SkipUnlessLong(t) // a minute of downloads
	withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		network.delay = roundTrip / 2
		w := &wan{fakeNetwork: network, ctx: ctx, t: t}
		w.start(startHostWith(ctx, t, config, keys, false), 3, writeForever)
		visitor, visitorRouter := w.visitor()
		numbers, busy, start, stores := map[uint64]int{}, map[uint64]time.Time{}, time.Now(), w.stores.Load()
		w.mu.Lock()
		messages, usedAt := map[uint64]int{}, map[uint64]time.Time{}
		w.shouldDrop = func(from *fakeRouter, flow uint64) bool {
			if from != visitorRouter {
				if messages[flow]++; messages[flow] == probesPerPath+1 {
					d.paths++
				}
			}
			if _, known := numbers[flow]; !known && from != visitorRouter {
				numbers[flow] = len(numbers)
			}
			if messages[flow] > probesPerPath {
				usedAt[flow] = time.Now()
				maps.DeleteFunc(usedAt, func(_ uint64, at time.Time) bool { return time.Since(at) > roundTrip/10 })
				d.atOnce = max(d.atOnce, len(usedAt))
			}
			return from != visitorRouter && rate(numbers[flow]) == 0
		}
		w.queueDelay = func(from, _ *fakeRouter, flow uint64, size int) time.Duration {
			if from == visitorRouter {
				return 0
			}
			wait := max(time.Until(busy[flow]), 0) + time.Duration(capacity.Cost(size))*time.Second/time.Duration(rate(numbers[flow]))
			if busy[flow] = time.Now().Add(wait); time.Since(start) > 40*time.Second {
				d.queue = max(d.queue, wait)
			}
			return wait
		}
		w.mu.Unlock()
		var wg sync.WaitGroup
		for range streams {
			wg.Go(func() {
				conn := w.dial(visitor)
				io.CopyN(io.Discard, conn, 1)
				counted := &countingConn{Conn: conn}
				pause := longestPause(t, counted, time.Until(start.Add(time.Minute)))
				w.mu.Lock()
				defer w.mu.Unlock()
				d.pause, d.probed = max(d.pause, pause), len(numbers)-d.paths
				d.slowest = min(cmp.Or(d.slowest, counted.read/60), counted.read/60)
				if pause >= 2*roundTrip {
					d.stalled++
				}
			})
		}
		wg.Wait()
		sent := w.site.stack.Stats()
		d.rate, d.retransmitted = int(visitor.stack.Stats().BytesIn/60), float64(sent.Retransmits)/float64(sent.PacketsOut)
		if n := w.stores.Load() - stores; n > 1 { // the last router's lease may still have been pending
			t.Errorf("the download caused %d publications, want at most 1", n)
		}
		w.site.stack.Close()
	})
	t.Logf("%d streams: %+v", streams, d)
	return d
}

// medianDownload returns the download with the median rate among several with path selection. Their
// rates vary with the order in which the streams move.
func medianDownload(t *testing.T, streams int, rate func(n int) int) download {
	runs := make([]download, 5)
	for i := range runs {
		runs[i] = runDownload(t, endpoint.Config{}, streams, rate)
	}
	slices.SortFunc(runs, func(a, b download) int { return a.rate - b.rate })
	return runs[len(runs)/2]
}

// TestAllPathsSlow checks that streams fill a slow path with a bounded queue, and that the search
// for a better path is bounded.
func TestAllPathsSlow(t *testing.T) {
	for _, streams := range []int{1, 8} {
		d := runDownload(t, endpoint.Config{}, streams, func(int) int { return 100_000 })
		if d.rate < 55_000 || d.pause >= 2*roundTrip || d.retransmitted > 0.01 || d.queue > roundTrip*5/4 || d.paths > 5 || d.paths+d.probed > 13 {
			t.Errorf("%d streams: download = %+v; want at least 55000 B/s, short pauses and queues, few retransmissions, and at most 5 paths used of 13 tried", streams, d)
		}
	}
}

func TestSlowPathIsLeft(t *testing.T) {
	thirdIsFast := func(n int) int { return []int{48_000, 32_000, 1_000_000}[n%3] }
	withoutSelection := runDownload(t, endpoint.Config{NoPathSelection: true}, 1, thirdIsFast)
	withSelection := runDownload(t, endpoint.Config{}, 1, thirdIsFast)
	if withoutSelection.paths != 1 || withoutSelection.probed != 0 || withSelection.paths != 2 || withSelection.rate < 3*withoutSelection.rate || withSelection.retransmitted > 0.01 {
		t.Errorf("download without path selection = %+v, with it = %+v; want 1 path without, and 2 paths at three times the rate with it", withoutSelection, withSelection)
	}
}

// TestParallelStreamsAddUp checks that parallel downloads use a bounded number of paths, whose rates
// add up, and only one path without path selection.
func TestParallelStreamsAddUp(t *testing.T) {
	const rate = 80_000
	one := runDownload(t, endpoint.Config{NoPathSelection: true}, 8, func(int) int { return rate })
	if one.paths != 1 || one.probed != 0 {
		t.Errorf("download without path selection = %+v, want 1 path and no probes", one)
	}
	for streams, want := range map[int]struct{ paths, gain int }{2: {2, 150}, 8: {streaming.MaxPaths, 280}} {
		d := medianDownload(t, streams, func(int) int { return rate })
		if d.atOnce != want.paths || 100*d.rate < want.gain*one.rate || d.retransmitted > 0 || d.pause >= 2*roundTrip {
			t.Errorf("%d streams: download = %+v; want %d paths at once, %d %% of %d B/s, no retransmissions and short pauses",
				streams, d, want.paths, want.gain, one.rate)
		}
	}
}

// TestStreamsLeaveASlowPath checks that no stream stays on a path that gives it much less than the
// others get, since a page is only as fast as its slowest part.
func TestStreamsLeaveASlowPath(t *testing.T) {
	firstIsFast := func(n int) int { return []int{1_000_000, 32_000}[min(n, 1)] }
	best := runDownload(t, endpoint.Config{NoPathSelection: true}, 8, firstIsFast)
	d := medianDownload(t, 8, firstIsFast)
	if d.paths < 2 || d.paths > streaming.MaxPaths+1 || d.rate < best.rate*2/3 || d.slowest < best.slowest*2/5 {
		t.Errorf("download = %+v; want a few paths tried, and two thirds of the rate on the fast path alone, two fifths for the slowest stream: %+v", d, best)
	}
}

// TestDeadPathStallsOnlyItsStreams checks that the streams on other paths do not notice when one
// path fails, and that its own streams resume.
func TestDeadPathStallsOnlyItsStreams(t *testing.T) {
	var start time.Time
	d := runDownload(t, endpoint.Config{}, 8, func(n int) int {
		if start.IsZero() {
			start = time.Now()
		}
		if n == 1 && time.Since(start) > 30*time.Second {
			return 0
		}
		return 80_000
	})
	if d.stalled == 0 || d.stalled > 3 || d.pause > 5*roundTrip {
		t.Errorf("download = %+v, want 1 to 3 streams stalled, for at most five round trips", d)
	}
}

// TestDeadPathIsReplacedByAProbedOne checks that a stream resumes on a path that an earlier search
// has tested, although every untested path is dead.
func TestDeadPathIsReplacedByAProbedOne(t *testing.T) {
	var start time.Time
	d := runDownload(t, endpoint.Config{}, 2, func(n int) int {
		if start.IsZero() {
			start = time.Now()
		}
		if (n == 0 && time.Since(start) > 15*time.Second) || n >= streaming.MaxPaths {
			return 0
		}
		return 200_000
	})
	if d.pause > 8*roundTrip {
		t.Errorf("download = %+v, want no pause over two retransmission timeouts", d)
	}
}

// TestBestPathIsKept checks that a transfer returns to its path if another path passes the probes
// but is slower.
func TestBestPathIsKept(t *testing.T) {
	d := runDownload(t, endpoint.Config{}, 1, func(n int) int { return []int{128_000, 32_000}[min(n, 1)] })
	if d.rate < 45_000 || d.pause > 2*roundTrip || d.paths < 2 || d.paths > 5 {
		t.Errorf("download = %+v, want at least 45000 B/s, pauses of at most two round trips, and 2 to 5 paths", d)
	}
}

// TestProbesRejectBadPaths checks that no data enters a dead or very slow path, so that the search
// for a better one does not slow the transfer.
func TestProbesRejectBadPaths(t *testing.T) {
	for _, others := range []int{0, 5_000} {
		d := runDownload(t, endpoint.Config{}, 8, func(n int) int { return []int{128_000, others}[min(n, 1)] })
		if d.paths != 1 || d.probed == 0 || d.probed > 12 || d.retransmitted > 0 || d.rate < 85_000 {
			t.Errorf("other paths at %d B/s: download = %+v, want 1 path, 1 to 12 probed, no retransmissions, and at least 85000 B/s", others, d)
		}
	}
}
