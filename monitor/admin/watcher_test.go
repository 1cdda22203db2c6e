package admin

import (
	"encoding/json"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// newTestWatcher returns a Watcher that is closed when the test ends.
func newTestWatcher(t *testing.T, source Source) *Watcher {
	w := Watch(source)
	t.Cleanup(w.Close)
	return w
}

// getReport returns the decoded /status.json.
func getReport(t *testing.T, w *Watcher) (r Report) {
	t.Helper()
	_, text := get(w.Handler(), "/status.json")
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		t.Fatalf("decode JSON: %v in %s", err, text)
	}
	return r
}

// TestSince checks that the start of a fault is recorded to the second even without requests, and
// that it is reset when the fault recurs.
func TestSince(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ready atomic.Bool
		w := Watch(func() *Snapshot { return testSnapshot(ready.Load()) })
		defer w.Close()
		start := time.Now().UTC() // 2000-01-01 00:00:00 in the bubble
		advance := func(d time.Duration, readyThen bool) {
			time.Sleep(d - time.Second/2)
			ready.Store(readyThen)
			time.Sleep(time.Second / 2)
		}
		advance(10*time.Second, true)
		if r := getReport(t, w); r.NotReadySince != nil || r.Checks[0].Since != nil || r.Checks[1].Since == nil || !r.Checks[1].Since.Equal(start) {
			t.Errorf("report after 10 s = %+v, want ready, with only the advisory check failing since the start", r)
		}
		advance(10*time.Second, false)
		advance(100*time.Second, false)
		r := getReport(t, w)
		if since := start.Add(20 * time.Second); r.NotReadySince == nil || !r.NotReadySince.Equal(since) || !r.Checks[0].Since.Equal(since) || !r.At.Equal(since.Add(100*time.Second)) {
			t.Errorf("report after 120 s = %+v, want not ready since second 20", r)
		}
		want := "[-] router: no session (since 00:00:20Z, 100 s)\n[!] balancer: away (since 00:00:00Z, 2m0s)\n"
		if _, text := get(w.Handler(), "/readyz"); text != want {
			t.Errorf("/readyz:\n%swant\n%s", text, want)
		}
		advance(10*time.Second, true)
		advance(10*time.Second, false)
		if r := getReport(t, w); !r.Checks[0].Since.Equal(start.Add(140 * time.Second)) {
			t.Errorf("report after the fault recurs = %+v, want a failure since second 140", r)
		}
	})
	start := time.Date(2000, 1, 1, 0, 2, 20, 0, time.UTC)
	if got := Since(start, start.Add(30*time.Hour)); got != "since 2000-01-01 00:02:20Z, 30h0m0s" {
		t.Errorf("Since after 30 hours = %s, want it to include the date", got)
	}
}

// TestTick checks that a slow Source is polled less often.
func TestTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for took, want := range map[time.Duration]int32{0: 100, 10 * time.Millisecond: 50, time.Second: 17} {
			var calls atomic.Int32
			w := Watch(func() *Snapshot { calls.Add(1); time.Sleep(took); return testSnapshot(true) })
			time.Sleep(100*time.Second - time.Millisecond)
			w.Close()
			synctest.Wait()
			if calls.Load() != want {
				t.Errorf("Source taking %v: %d calls in 100 s, want %d", took, calls.Load(), want)
			}
			time.Sleep(time.Minute)
			if calls.Load() != want {
				t.Errorf("Source was called after Close")
			}
		}
	})
}

// TestRequestSeesEarlierChanges checks that requests get no Snapshot that began before them, and that
// they share the next one.
func TestRequestSeesEarlierChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ready atomic.Bool
		var calls atomic.Int32
		w := Watch(func() *Snapshot {
			calls.Add(1)
			s := testSnapshot(ready.Load())
			time.Sleep(10 * time.Millisecond)
			return s
		})
		defer w.Close()
		synctest.Wait() // the first Snapshot is in progress

		ready.Store(true)
		var requests sync.WaitGroup
		for range 20 {
			requests.Go(func() {
				if code, text := get(w.Handler(), "/readyz"); code != 200 {
					t.Errorf("GET /readyz after the node became ready: status %d, want 200: %s", code, text)
				}
			})
		}
		requests.Wait()
		if calls.Load() != 2 {
			t.Errorf("%d Source calls, want 2", calls.Load())
		}
	})
}

// TestCloseStuck checks that Close does not wait for a stuck Source.
func TestCloseStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		w := Watch(func() *Snapshot { <-stuck; return nil })
		synctest.Wait()
		w.Close()
		close(stuck)
		synctest.Wait()
		if code, text := get(newTestWatcher(t, func() *Snapshot { return nil }).Handler(), "/livez"); code != 503 || !strings.Contains(text, "could not report") {
			t.Errorf("GET /livez with a nil Snapshot: status %d, want 503: %s", code, text)
		}
	})
}

// BenchmarkLook measures the cost of one poll, excluding the Source.
func BenchmarkLook(b *testing.B) {
	s := testSnapshot(false)
	for i := range 16 {
		Measure(s, "onelease_sam_router_up", 1, string(rune('b'+i)))
		Measure(s, "onelease_sam_router_destinations", 7, string(rune('b'+i)))
	}
	w := Watch(func() *Snapshot { return s })
	defer w.Close()
	b.ReportAllocs()
	for b.Loop() {
		<-w.join().done
	}
}
