package healthcheck

import (
	"slices"
	"sync"
	"time"
)

// From outside, an application whose workers are all occupied looks like one that hangs. But it takes work
// in order, so only what was sent before a check can delay that check. This file tracks that work:
//
//	the last check that passed | batches ahead | the first check that failed | the current batch
//
// The work ahead excuses a failure while a visitor still waits for it. Work that was abandoned may still be
// running unseen, so each such request excuses for one WorkTimeout more. Later work joins the line only if
// the application makes progress, so visitors cannot keep a hung application from being found.
//
// An overloaded application may also fail the check quickly, as with "database is locked". Any slow work
// excuses that, since an application that is simply broken fails its visitors quickly too.

// A workload is the visitors' work that may be occupying the application.
type workload struct {
	mu      sync.Mutex
	current *batch
	ahead   []*batch
	// abandoned counts for the batches that were dropped from ahead.
	abandoned int
	// since is when the line was closed, or the application last made progress. It is zero while there is
	// no line.
	since time.Time
	// heldUntil is when work in the line was last seen to be open.
	heldUntil  time.Time
	slowAt     time.Time // when slow work that no check has passed last ended
	progressed bool      // since the line was closed
}

// A batch counts the work that began between two checks. It is guarded by workload.mu.
type batch struct {
	open, abandoned int
	passed          bool // by a check
}

// Work is one request or stream that the application has been given.
type Work struct {
	load  *workload
	batch *batch
	began time.Time
	count *int // the batch's counter that includes it; nil once it has finished
}

// Begin records that the application is being given a request or a stream. The caller must call End or
// Abandon.
func (m *Monitor) Begin() *Work {
	l := &m.load
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current == nil {
		l.current = new(batch)
	}
	l.current.open++
	return &Work{load: l, batch: l.current, began: time.Now(), count: &l.current.open}
}

// End records that the application has finished the work. Later calls of End or Abandon do nothing.
func (w *Work) End() { w.moveTo(nil) }

// Abandon records that nobody waits for the work any more, although the application may continue it.
func (w *Work) Abandon() { w.moveTo(&w.batch.abandoned) }

func (w *Work) moveTo(count *int) {
	w.load.mu.Lock()
	defer w.load.mu.Unlock()
	if w.count == nil {
		return
	}
	mayBeSlow := count != nil || time.Since(w.began) > StallTimeout
	if mayBeSlow && !w.batch.passed && !w.load.since.IsZero() {
		w.load.slowAt = time.Now()
	}

	*w.count--
	w.count = count
	if count != nil {
		*count++
	}
}

// Progressed records a sign that the application works through its queue.
func (m *Monitor) Progressed() { m.load.noteProgress() }

func (l *workload) noteProgress() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.since.IsZero() {
		l.since = time.Now()
		l.progressed = true
	}
}

// noteLatePass records that a check has passed after its timeout. Only the latest check is certain to be
// behind the whole line.
func (l *workload) noteLatePass(isLatest bool) {
	if isLatest {
		l.clear()
		return
	}
	l.noteProgress()
}

// closeLine puts the current batch ahead of the check that is about to be sent, and reports whether it has.
// It does not if a line exists that has not moved.
func (l *workload) closeLine() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.since.IsZero() && !l.progressed {
		return false
	}
	l.since = time.Now()
	l.progressed = false

	l.ahead = slices.DeleteFunc(l.ahead, func(b *batch) bool {
		if b.open == 0 {
			l.abandoned += b.abandoned
		}
		return b.open == 0
	})
	if l.current != nil {
		l.ahead = append(l.ahead, l.current)
		l.current = nil
	}
	return true
}

// clear forgets the line, because a check has passed it.
func (l *workload) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.ahead {
		b.passed = true
	}
	l.ahead = nil
	l.abandoned = 0
	l.since = time.Time{}
	l.heldUntil = time.Time{}
	l.slowAt = time.Time{}
}

// hasUnchecked reports whether there is work that no check has passed.
func (l *workload) hasUnchecked() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.since.IsZero() || (l.current != nil && *l.current != batch{})
}

// excuses reports whether the line can explain a check's failure. A check that has timed out may itself be
// slow, and counts as one request at least.
func (l *workload) excuses(workTimeout time.Duration, timedOut bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since.IsZero() {
		return timedOut
	}
	if !timedOut && time.Since(l.slowAt) < workTimeout {
		return true
	}

	requests := l.abandoned
	for _, b := range l.ahead {
		if b.open > 0 {
			l.heldUntil = time.Now()
			return true
		}
		requests += b.abandoned
	}
	if timedOut {
		requests = max(requests, 1)
	}

	// The work that was open last may have kept all the rest waiting.
	elapsed := int(time.Since(l.since) / workTimeout)
	elapsedSinceHeld := int(time.Since(l.heldUntil) / workTimeout)
	return elapsed < requests || elapsedSinceHeld < requests-1
}
