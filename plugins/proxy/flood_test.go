package proxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A slowRequest is the beginning of a request, and what is added to it now and then.
type slowRequest struct{ start, drip string }

// slowRequestOf returns the request of the nth slow visitor.
func slowRequestOf(n int) slowRequest {
	if n%40 == 7 {
		return slowRequest{requestHead("POST", "/", 30<<20) + strings.Repeat("x", smallBodySize+1), "x"}
	}
	return []slowRequest{
		{"", ""},
		{"GET / HTTP/1.1\r\nHost: x\r\nX: ", "x"},
		{requestHead("POST", "/", 2000), "x"},
		{requestHead("POST", "/", 30<<20), "x"},
		{"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n", "1\r\nx\r\n"},
		{requestHead("POST", "/", 2000, "Expect: 100-continue"), "x"},
		{requestHead("POST", "/", 30<<20, "Expect: 100-continue"), "x"},
		{requestHead("GET", "/", 0) + requestHead("POST", "/", 2000), "x"}, // becomes a known visitor first
	}[n%8]
}

// hold keeps a slow request open until the site closes it or ctx is canceled.
func (r slowRequest) hold(ctx context.Context, conn net.Conn, interval time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	defer conn.Close()
	go func() {
		defer cancel()
		io.Copy(io.Discard, conn)
	}()
	io.WriteString(conn, r.start)
	for retry.Sleep(ctx, interval) {
		io.WriteString(conn, r.drip)
	}
}

func liveHeap() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}

// TestFloodOfSlowVisitors has 2,000 new identities hold slow and idle requests of every kind, against
// a target with four workers and a proxy with default settings.
func TestFloodOfSlowVisitors(t *testing.T) {
	switches.SkipUnlessLong(t) // opens thousands of streams
	synctest.Test(t, func(t *testing.T) {
		const identities, regulars = 2000, 20
		page := strings.Repeat("x", 5000)
		sim := newSimSite(t, &Service{}, 4, func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			time.Sleep(50 * time.Millisecond)
			io.WriteString(w, page)
		})
		var visitors []*simPeer
		for range regulars {
			visitors = append(visitors, sim.newPeer())
		}
		// browse returns the sorted times of all visitors' pages. A page that fails takes an hour.
		browse := func(rounds int) (times []time.Duration) {
			var mu sync.Mutex
			var group sync.WaitGroup
			for i, v := range visitors {
				group.Go(func() {
					time.Sleep(time.Duration(i) * 500 * time.Millisecond)
					for round := range rounds {
						method, form, began := "GET", "", time.Now()
						if round%2 == 1 {
							method, form = "POST", "text=hello"
						}
						status, got := v.do(method, "/", form)
						took := time.Since(began)
						if status != http.StatusOK || got != page {
							took = time.Hour
						}
						mu.Lock()
						times = append(times, took)
						mu.Unlock()
						time.Sleep(10 * time.Second)
					}
				})
			}
			group.Wait()
			slices.Sort(times)
			return times
		}
		calm := browse(2)
		usual, heapBefore := calm[len(calm)/2], liveHeap()

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		for n := range identities {
			v := sim.newPeer()
			sim.tasks.Go(func() {
				time.Sleep(time.Duration(n) * 10 * time.Millisecond)
				for ctx.Err() == nil {
					conn, err := v.send("")
					if err != nil {
						return
					}
					slowRequestOf(n).hold(ctx, conn, 25*time.Second)
				}
			})
		}
		var open, growth atomic.Int64
		time.AfterFunc(50*time.Second, func() { open.Store(int64(sim.site.Stats().Open)) })
		time.AfterFunc(170*time.Second, func() { growth.Store(int64(liveHeap() - heapBefore)) })
		times := browse(20) // long enough for every kind of request to be cut off and repeated
		p99 := times[len(times)*99/100]
		t.Logf("usual %v; in the flood: median %v, p99 %v, maximum %v of %d pages; %d streams; %d MiB with the visitors' own memory",
			usual, times[len(times)/2], p99, times[len(times)-1], len(times), open.Load(), growth.Load()>>20)
		if open.Load() < identities {
			t.Errorf("%d streams were open, want at least %d", open.Load(), identities)
		}
		if p99 > 2*usual {
			t.Errorf("99 %% of the pages took up to %v, want at most twice %v", p99, usual)
		}
		if growth.Load() > 512<<20 { // allows for the larger stacks of a build with the race detector
			t.Errorf("memory grew by %d MiB, want at most 512", growth.Load()>>20)
		}
		// Slow visitors have all places for uploads, and a newcomer's upload still succeeds.
		if status, _ := sim.newPeer().do("POST", "/", strings.Repeat("x", 1<<20)); status != http.StatusOK {
			t.Errorf("status of an upload during the flood = %d, want 200", status)
		}
	})
}

// TestKnownVisitorsGoFirst overloads the target with complete requests.
func TestKnownVisitorsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const work = time.Second
		// The 320 requests need at least 80 s, so some exceed the timeout in any order of service.
		service := &Service{MaxRequests: 4, ResponseTimeout: backend.Duration(time.Minute)}
		sim := newSimSite(t, service, 4, func(http.ResponseWriter, *http.Request) { time.Sleep(work) })
		timed := func(v *simPeer) time.Duration {
			began := time.Now()
			if status, text := v.do("GET", "/", ""); status != http.StatusOK {
				t.Errorf("response = %d %s, want 200", status, text)
			}
			return time.Since(began)
		}
		regular := sim.newPeer()
		usual := timed(regular)
		var refused atomic.Int32
		for range 40 {
			v := sim.newPeer()
			for range 8 {
				sim.tasks.Go(func() {
					if status, _ := v.do("GET", "/", ""); status == http.StatusServiceUnavailable {
						refused.Add(1)
					}
				})
			}
		}
		for range 10 { // meanwhile the others become known too
			time.Sleep(2 * work)
			if took := timed(regular); took > 2*usual {
				t.Errorf("a known visitor's page took %v behind 320 requests, want at most twice %v", took, usual)
			}
		}
		sim.tasks.Wait()
		if refused.Load() == 0 || !strings.Contains(sim.log.String(), "max-requests") {
			t.Errorf("%d requests were refused after response-timeout, want some, and a log entry:\n%s", refused.Load(), sim.log.String())
		}
		if q := &sim.proxy.queue; q.active != 0 || q.newcomers != 0 || len(q.held)+len(q.waiting) != 0 {
			t.Errorf("the queue has %d active and %d waiting after all responses, want none", q.active, len(q.waiting))
		}
	})
}

// TestBodiesShareTheirMemory fills the memory for bodies with unfinished forms.
func TestBodiesShareTheirMemory(t *testing.T) {
	switches.SkipUnlessLong(t) // sends 40 MB
	synctest.Test(t, func(t *testing.T) {
		sim := newSimSite(t, &Service{MaxPerRemote: noLimit}, 4, countBody)
		regular := sim.newPeer()
		regular.do("GET", "/", "")
		var displaced atomic.Int32
		for range 4 {
			v := sim.newPeer()
			for range 2 + bodyMemory/(2*maxChunk)/4 { // each holds two chunks' worth of memory
				conn := testkit.Must(v.send(requestHead("POST", "/", smallBodySize) + strings.Repeat("x", maxChunk+1)))
				sim.tasks.Go(func() {
					if status, _ := readResponse(conn); status == http.StatusServiceUnavailable {
						displaced.Add(1)
					}
				})
			}
		}
		time.Sleep(20 * time.Second)
		before := displaced.Load()
		for _, v := range []*simPeer{regular, sim.newPeer()} {
			if status, got := v.do("POST", "/", strings.Repeat("x", 200_000)); status != http.StatusOK || got != "200000" {
				t.Errorf("response to a form = %d %.80s, want 200 and its size", status, got)
			}
		}
		if displaced.Load() == before {
			t.Error("no unfinished form was displaced, want some")
		}
	})
}

func TestBodiesArriveWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := newSimSite(t, &Service{MaxUploads: 1}, 4, func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) })
		var group sync.WaitGroup
		for _, size := range []int{1, minChunk, minChunk + 1, smallBodySize, smallBodySize + 1, 600_000} {
			var text strings.Builder
			for i := 0; text.Len() < size; i++ {
				fmt.Fprint(&text, i, " ")
			}
			body := text.String()[:size]
			chunked := fmt.Sprintf("PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", size, body)
			for _, request := range []string{requestHead("PUT", "/", size) + body, chunked} {
				group.Go(func() {
					if status, got := readResponse(testkit.Must(sim.newPeer().send(request))); status != http.StatusOK || got != body {
						t.Errorf("echo of %d bytes = status %d with %d bytes, want the body", size, status, len(got))
					}
				})
			}
		}
		group.Wait()
	})
}

func TestPostLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := newSimSite(t, &Service{MaxPosts: 2, MaxTotalPosts: 5}, 1, countBody)
		alice, bob, carol := sim.newPeer(), sim.newPeer(), sim.newPeer()
		for i, step := range []struct {
			after   time.Duration
			visitor *simPeer
			method  string
			want    int
		}{
			{0, alice, "POST", 200}, {0, alice, "POST", 200}, {0, alice, "POST", 429}, {0, alice, "GET", 200},
			{0, bob, "POST", 200}, {0, bob, "POST", 200},
			{6 * time.Minute, bob, "POST", 200}, {0, alice, "POST", 429}, // a new window, but the ban lasts
			{15 * time.Minute, alice, "POST", 200}, {0, alice, "POST", 200}, {0, bob, "POST", 200}, {0, bob, "POST", 200},
			{0, carol, "POST", 200}, {0, carol, "POST", 429}, // the total
			{9 * time.Minute, bob, "POST", 429}, {0, bob, "GET", 200}, {2 * time.Minute, bob, "POST", 200},
		} {
			time.Sleep(step.after)
			if status, _ := step.visitor.do(step.method, "/", ""); status != step.want {
				t.Errorf("step %d: status of %s = %d, want %d", i, step.method, status, step.want)
			}
		}
	})
}
