package download

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

type onDuty struct{ Duty }

func (onDuty) Serves(uint16) bool { return true }

// A transfer is an inherited download, and the behaviour of its service.
type transfer struct {
	covered int64
	length  int64 // of the whole body; by default covered
	request string
	delay   time.Duration // before the header
	rate    int64         // in bytes per second; by default unlimited
	burst   int64         // the bytes that it sends together; by default one chunk
	stallAt int64         // if not 0, it sends nothing from this offset on
}

// A result is the outcome of a replay.
type result struct {
	err       error
	requested bool
	took      time.Duration
}

const chunk = 256 << 10

// An heir replays transfers from one disk.
type heir struct {
	backend *Backend
	// diskRate, if set, is shared by all readers.
	diskRate    int64
	diskMu      sync.Mutex
	diskFreeAt  time.Time
	diskQueue   time.Duration // the longest wait for the disk
	read        atomic.Int64
	allFinished sync.WaitGroup
}

func newHeir() *heir { return &heir{backend: NewBackend(onDuty{}, slog.New(slog.DiscardHandler))} }

// replay inherits the transfers a millisecond apart, and waits for their ends.
func (h *heir) replay(transfers ...transfer) []result {
	results := make([]result, len(transfers))
	for i, tr := range transfers {
		h.allFinished.Go(func() {
			began := time.Now()
			progress := Progress{Covered: tr.covered, Length: max(tr.length, tr.covered)}
			r := h.backend.NewReplay(&Checkpoint{progress, []byte(tr.request)}, 80)
			results[i].err = r.Run(func() bool {
				results[i].requested = true
				h.allFinished.Go(func() { h.serve(r, tr) })
				return true
			})
			results[i].took = time.Since(began)
		})
		time.Sleep(time.Millisecond)
	}
	h.allFinished.Wait()
	return results
}

func (h *heir) serve(r *Replay, tr transfer) {
	if !retry.Sleep(r.ctx, tr.delay) {
		return
	}
	r.Advance(0)

	burst := max(tr.burst, chunk)
	for at := int64(0); at < tr.covered; at += chunk {
		if r.ctx.Err() != nil || (tr.stallAt != 0 && at >= tr.stallAt) {
			return
		}
		if tr.rate != 0 && at > 0 && at%burst == 0 {
			retry.Sleep(r.ctx, time.Duration(burst)*time.Second/time.Duration(tr.rate))
		}
		h.readDisk()
		r.Advance(int(min(chunk, tr.covered-at)))
	}
	r.Confirm()
}

func (h *heir) readDisk() {
	h.read.Add(chunk)
	if h.diskRate == 0 {
		return
	}

	h.diskMu.Lock()
	wait := max(0, time.Until(h.diskFreeAt)) + chunk*time.Second/time.Duration(h.diskRate)
	h.diskFreeAt = time.Now().Add(wait)
	h.diskQueue = max(h.diskQueue, wait)
	h.diskMu.Unlock()
	time.Sleep(wait)
}

func times(n int, tr transfer) []transfer { return slices.Repeat([]transfer{tr}, n) }

// TestReplaysAreBounded inherits 100 halves of a gigabyte, and then ten ordinary downloads.
func TestReplaysAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const large, ordinary = 500_000_000, 20_000_000
		h, began := newHeir(), time.Now()
		results := h.replay(slices.Concat(times(100, transfer{covered: large}), times(10, transfer{covered: ordinary}))...)

		continued, refusedImmediately := 0, 0
		for i, r := range results {
			switch {
			case r.took > replayTimeout:
				t.Errorf("download %d waited %v, want at most %v", i, r.took, replayTimeout)
			case i >= 100 && (r.err != nil || r.took > 2*time.Second):
				t.Errorf("ordinary download %d: %+v, want it continued within 2s", i, r)
			case r.err != nil && r.err != ErrBusy:
				t.Errorf("download %d: %v, want no reason that blames its service", i, r.err)
			case i < 100 && r.err == nil:
				continued++
			case r.took == 0 && !r.requested:
				refusedImmediately++
			}
		}
		if most := int(replayRate * 60 / large); continued < most-maxReplays || continued > most || refusedImmediately != 100-most {
			t.Errorf("%d large downloads continued, and %d were refused immediately; want up to %d, and the others", continued, refusedImmediately, most)
		}
		if rate := float64(h.read.Load()) / time.Since(began).Seconds(); rate > 1.01*replayRate {
			t.Errorf("%.0f bytes were read a second, want at most %d", rate, replayRate)
		}
	})
}

// TestFewReplaysShareTheDisk checks that a page waits behind few reads.
func TestFewReplaysShareTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHeir()
		h.diskRate = 100_000_000
		results := h.replay(times(30, transfer{covered: 150_000_000})...)

		if reads := int64(h.diskQueue) * h.diskRate / int64(chunk*time.Second); reads > maxReplays {
			t.Errorf("%d reads were waiting for the disk, want at most %d", reads, maxReplays)
		}
		for i, r := range results {
			if r.err != nil {
				t.Errorf("download %d: %v, want it continued", i, r.err)
			}
		}
	})
}

// TestLateResponsesTakeTurns checks that replays which have waited for their services then run shortest first.
func TestLateResponsesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		late := times(40, transfer{covered: 300_000_000, delay: 3 * time.Second})
		results := newHeir().replay(append(late, transfer{covered: 100_000_000, delay: 5 * time.Second})...)
		if r := results[40]; r.err != nil || r.took > 10*time.Second {
			t.Errorf("the shortest download: %+v, want it continued within 10s", r)
		}
		for i, r := range results {
			if r.err != nil {
				t.Errorf("download %d: %v, want it continued", i, r.err)
			}
		}
	})
}

// TestSlowServicesHoldUpNoOther inherits an ordinary download behind shorter ones whose services are slow.
func TestSlowServicesHoldUpNoOther(t *testing.T) {
	const size = 16 << 20
	for name, test := range map[string]struct {
		slow  transfer
		want  error
		limit time.Duration
	}{
		"slow to begin":     {transfer{covered: size, delay: 8 * time.Second}, nil, 14 * time.Second},
		"never begins":      {transfer{covered: size, delay: time.Hour}, ErrNoResponse, 14 * time.Second},
		"limits its rate":   {transfer{covered: size, rate: 1 << 20}, nil, 20 * time.Second},
		"sends bursts":      {transfer{covered: size, rate: 1 << 20, burst: 2 << 20}, nil, 20 * time.Second},
		"far too slow":      {transfer{covered: size, rate: 100_000}, ErrTooSlow, 14 * time.Second},
		"stalls midway":     {transfer{covered: size, stallAt: size / 2}, ErrTooSlow, 16 * time.Second},
		"late, then stalls": {transfer{covered: size, delay: 8 * time.Second, stallAt: size / 2}, ErrTooSlow, 24 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			for _, count := range []int{24, 100} {
				synctest.Test(t, func(t *testing.T) {
					results := newHeir().replay(append(times(count, test.slow), transfer{covered: 2 * size})...)
					limit := time.Duration(count) * 60 * time.Millisecond
					if r := results[count]; r.err != nil || r.took > limit+time.Second {
						t.Errorf("ordinary download beside %d slow ones: %+v, want it continued within %v", count, r, limit+time.Second)
					}
					for _, r := range results[:count] {
						if r.err != test.want || r.took > test.limit+limit {
							t.Fatalf("one of %d slow downloads: %+v, want %v within %v", count, r, test.want, test.limit+limit)
						}
					}
				})
			}
		})
	}
}

// TestQueueOfAServiceIsAwaited has a service that prepares one response at a time.
func TestQueueOfAServiceIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var queue []transfer
		for i := range 40 {
			queue = append(queue, transfer{covered: chunk, delay: time.Duration(i+1) * 950 * time.Millisecond})
		}
		for i, r := range newHeir().replay(queue...) {
			var want error
			if queue[i].delay > maxQueueTime {
				want = ErrNoResponse
			}
			if r.err != want || r.took > maxQueueTime+2*time.Second {
				t.Errorf("response after %v: %+v, want %v within about %v", queue[i].delay, r, want, maxQueueTime)
			}
		}
	})
}

func TestPromptResponseShowsNoQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := newHeir().replay(transfer{covered: chunk, delay: time.Hour}, transfer{covered: chunk, delay: promptHeaderTime / 2})
		if r := results[0]; r.err != ErrNoResponse || r.took > headerTimeout {
			t.Errorf("download from a service that hangs: %+v, want %v within %v", r, ErrNoResponse, headerTimeout)
		}
	})
}

// TestReplayLimits checks that only a replay that cannot finish in time is refused, and early.
func TestReplayLimits(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for name, test := range map[string]struct {
		transfer
		want  error
		limit time.Duration
	}{
		"a body of 50s":              {transfer{covered: 50 * 4 * mib, rate: 4 * mib}, nil, 50 * time.Second},
		"a body of 75s":              {transfer{covered: 75 * 4 * mib, rate: 4 * mib}, ErrTooSlow, progressInterval},
		"a fast body of 75s":         {transfer{covered: 75 * 20 * mib, rate: 20 * mib}, ErrTooSlow, progressInterval},
		"pauses of 8s":               {transfer{covered: 8 * mib, rate: chunk, burst: 2 * mib}, nil, 25 * time.Second},
		"a late header and its body": {transfer{covered: 55 * mib, rate: mib, delay: 9 * time.Second}, ErrTooSlow, 19 * time.Second},
		"a small file is not hashed": {transfer{covered: mib, length: 300 * mib, delay: time.Hour}, ErrNoResponse, headerTimeout},
		"a large file is hashed":     {transfer{covered: 20 * mib, length: 8 * gib, rate: mib, delay: 170 * time.Second}, nil, 190 * time.Second},
		"so is one that is resumed":  {transfer{covered: mib, request: with(get, "Range: bytes=8000000000-"), delay: time.Minute}, nil, time.Minute},
		"it is never served":         {transfer{covered: mib, length: 2 * gib, delay: time.Hour}, ErrNoResponse, 64 * time.Second},
		"nor is the largest":         {transfer{covered: mib, length: 1 << 61, delay: time.Hour}, ErrNoResponse, maxHeaderTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			if r := newHeir().replay(test.transfer)[0]; r.err != test.want || r.took > test.limit {
				t.Errorf("%s: %+v, want %v within %v", name, r, test.want, test.limit)
			}
		})
	}
}

// TestRefusedReplayStaysRefused checks one that ends while it waits for its turn.
func TestRefusedReplayStaysRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHeir()
		go h.replay(times(maxReplays, transfer{covered: 100 << 20})...)
		time.Sleep(10 * time.Millisecond)

		r := h.backend.NewReplay(&Checkpoint{Progress: Progress{Covered: 1 << 30}}, 80)
		time.AfterFunc(time.Second, func() { r.Refuse(ErrStreamEnded) })
		requested := false
		err := r.Run(func() bool {
			requested = true
			return true
		})
		if confirmed := r.Confirm(); err != ErrStreamEnded || requested || confirmed {
			t.Errorf("Run = %v, requested: %v, confirmed: %v; want %v, and neither", err, requested, confirmed, ErrStreamEnded)
		}

		h.backend.replays.mu.Lock()
		if n := len(h.backend.replays.waiting); n != 0 {
			t.Errorf("%d replays are waiting, want none", n)
		}
		h.backend.replays.mu.Unlock()
		time.Sleep(replayTimeout)
	})
}

// TestFinishedReplaysKeepNoTurn also checks that they are counted.
func TestFinishedReplaysKeepNoTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHeir()
		for i, r := range h.replay(times(8, transfer{covered: chunk, delay: 20 * time.Millisecond})...) {
			if r.err != nil || r.took >= turnDuration/2 {
				t.Errorf("download %d: %+v, want it continued before a turn has ended", i, r)
			}
		}
		if continued, refused := Outcomes(h.backend.Counts()); continued != 8 || refused != 0 {
			t.Errorf("%d downloads were continued, and %d refused; want 8, and none", continued, refused)
		}

		h.replay(transfer{covered: slowRate}) // it is fast in its last turn
		time.Sleep(turnDuration)
		late := h.backend.NewReplay(&Checkpoint{Progress: Progress{Covered: 2 * slowRate}}, 80)
		late.Confirm()
		late.Advance(slowRate * 3 / 2) // a service reports its last bytes after they have matched
		h.backend.replays.mu.Lock()
		defer h.backend.replays.mu.Unlock()
		if n := len(h.backend.replays.running); n != 0 {
			t.Errorf("%d turns are taken, want none", n)
		}
	})
}

func TestWaitingReplayIsQueuedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newHeir().backend
		var last *Replay
		for range maxReplays + 1 {
			last = b.NewReplay(&Checkpoint{Progress: Progress{Covered: 4 * slowRate}}, 80)
			defer last.Refuse(ErrStreamEnded)
			b.replays.add(last)
		}
		b.replays.count(last, 2*slowRate)
		if n := len(b.replays.waiting); n != 1 {
			t.Errorf("%d replays are waiting, want 1", n)
		}
	})
}

func TestBackendWithoutStreams(t *testing.T) {
	if newHeir().backend.Streams().HasDownloads() {
		t.Error("a new Backend has downloads")
	}
	if got := (*Backend)(nil).Counts(); got != (Counts{}) {
		t.Errorf("counts without a Backend = %+v, want none", got)
	}
}

// An offDuty backend takes no visitors. It has an heir from a time on.
type offDuty struct{ heirAt time.Time }

func (offDuty) Serves(uint16) bool { return false }
func (offDuty) HasLeader() bool    { return true }
func (d offDuty) HasHeir() bool    { return !time.Now().Before(d.heirAt) }

func TestReplayOffDuty(t *testing.T) {
	for heirAfter, want := range map[time.Duration]error{3 * time.Second: ErrPassedOn, time.Hour: ErrOffDuty} {
		synctest.Test(t, func(t *testing.T) {
			h := &heir{backend: NewBackend(offDuty{time.Now().Add(heirAfter)}, slog.New(slog.DiscardHandler))}
			r := h.replay(transfer{covered: chunk})[0]
			if limit := min(heirAfter, 5*time.Second); r.err != want || r.requested || r.took > limit {
				t.Errorf("heir after %v: %+v, want %v within %v, and no request", heirAfter, r, want, limit)
			}

			_, refused := Outcomes(h.backend.Counts())
			if isSignaled := len(h.backend.Unwanted) == 1; !isSignaled || (refused == 1) != (want == ErrOffDuty) {
				t.Errorf("heir after %v: another owner is wanted: %v, with %d refusals", heirAfter, isSignaled, refused)
			}
		})
	}
}
