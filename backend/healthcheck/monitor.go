// Package healthcheck derives an application's health from its responses. Anybody can request a page that
// fails or is slow, so a visitor's request only triggers a check, and only the check decides. The proxy,
// backend.HTTP, the host of plugins and the SAM bridge all use it.
//
//	work := m.Begin()      // for each request or stream
//	m.Responded(status)
//	work.End()
//
//	err := m.Check(ctx, healthcheck.Check{Request: get})   // every few seconds
//
// This package is unsupported: any release may change, move or delete it.
package healthcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/syncs"
)

// These three add up to the time in which a hung application loses its visitors to an equal one.
const (
	// StallTimeout is how long a visitor may wait before the caller should call Suspect.
	StallTimeout = 3 * time.Second
	// RequestInterval is the least time between two requests.
	RequestInterval = 4 * time.Second
	// RequestTimeout is how long a healthy application takes for a check's request at most.
	RequestTimeout = 7 * time.Second
)

const (
	// WorkTimeout is the default of Check.WorkTimeout.
	WorkTimeout = time.Minute
	// outweighDuration is how long a page that outweighed one failure makes further ones count as ErrBusy. A
	// Host does not report shorter recoveries.
	outweighDuration = 20 * time.Second
	// followUpInterval replaces RequestInterval for Check.FollowUp.
	followUpInterval = 10 * time.Second
)

var (
	// ErrNoResponse means that a check's request has exceeded RequestTimeout.
	ErrNoResponse = fmt.Errorf("no response within %v", RequestTimeout)
	// ErrBusy matches a failure that visitors' requests can explain. That is enough to send visitors to an
	// equal machine, but not to move a site's one live copy.
	ErrBusy = errors.New("the application may only be busy")
)

// MarkBusy returns an error that has err's text, and also matches ErrBusy.
func MarkBusy(err error) error { return busyError{err} }

type busyError struct{ error }

func (e busyError) Unwrap() []error { return []error{e.error, ErrBusy} }

// A Check describes how to check an application.
type Check struct {
	// Request asks the application for a response, and waits for it until ctx is canceled.
	Request func(ctx context.Context) error
	// Decisive means that the operator has chosen that request. It is then sent regularly, and no page
	// that a visitor gets outweighs its failure.
	Decisive bool
	// Always sends the request regularly, although no visitor has had a failure.
	Always bool
	// FollowUp sends the request while visitors' work is unfinished. Once it has passed, that work no
	// longer excuses a failure. Only a caller that cares about ErrBusy needs that.
	FollowUp bool
	// WorkTimeout is how long the application may work on one request; a minute if it is 0.
	WorkTimeout time.Duration
}

func (c Check) workTimeout() time.Duration {
	return max(cmp.Or(c.WorkTimeout, WorkTimeout), RequestTimeout)
}

// A Monitor follows one application. The zero value is ready to use. Check, Congested and Due must be
// called from one goroutine; the other methods are safe for concurrent use.
type Monitor struct {
	// suspected is true if a request has failed or stalled since the application last served a visitor.
	suspected atomic.Bool
	served    atomic.Uint64
	load      workload

	wakeOnce sync.Once
	wake     chan struct{}

	requestedAt  time.Time
	pending      *request // the latest request, until it is answered or given up
	queued       *request // an earlier one that still waits behind visitors' work
	err          error    // the latest request's failure, while that holds
	servedSeen   uint64   // served, at the last look
	wasServed    bool     // a visitor was served since requestedAt
	outweighedAt time.Time
}

// A request is one call of Check.Request.
type request struct {
	cancel context.CancelFunc
	result chan error // buffered
	// closesLine means that it directly follows the work that excuses the application.
	closesLine bool
}

// Wakeups returns a channel that receives when Check should be called early.
func (m *Monitor) Wakeups() <-chan struct{} {
	m.wakeOnce.Do(func() { m.wake = make(chan struct{}, 1) })
	return m.wake
}

// Wake signals Wakeups.
func (m *Monitor) Wake() {
	m.Wakeups()
	syncs.Signal(m.wake)
}

// Suspect records that a visitor's request has failed or stalled.
func (m *Monitor) Suspect() {
	if !m.suspected.Swap(true) {
		m.Wake()
	}
}

// Suspected reports whether a suspicion awaits its check.
func (m *Monitor) Suspected() bool { return m.suspected.Load() }

// Served records that a visitor has got a page, or data.
func (m *Monitor) Served() {
	m.served.Add(1)
	m.suspected.Store(false)
}

// Responded records the status of an HTTP response to a visitor.
func (m *Monitor) Responded(status int) {
	if status >= http.StatusInternalServerError {
		m.Suspect()
		return
	}
	m.Served()
}

// Due returns how long the next call of Check may wait, which is at most interval.
func (m *Monitor) Due(interval time.Duration) time.Duration {
	switch {
	case m.pending != nil:
		return min(interval, RequestInterval)
	case m.Suspected():
		return min(interval, RequestInterval-time.Since(m.requestedAt))
	}
	return interval
}

// Check sends a request if one is due, and returns the failure of the last one. It blocks for
// RequestTimeout at most. A request that takes longer continues, until ctx is canceled at the latest.
func (m *Monitor) Check(ctx context.Context, c Check) error {
	m.noteServed(c)
	m.collectLate(c)
	if m.isDue(c) {
		m.send(ctx, c)
	}
	m.noteServed(c)

	if m.err != nil && m.wasServed && !c.Decisive { // the checked page may be the only one that fails
		m.err = nil
		m.outweighedAt = time.Now()
	}
	return m.verdict(c)
}

// Congested is like Check, for an application that takes no connection because its queue is full.
func (m *Monitor) Congested(c Check, err error) error {
	m.err = ErrNoResponse
	m.noteServed(c)
	m.load.closeLine()
	if errors.Is(m.verdict(c), ErrBusy) {
		return MarkBusy(err)
	}
	return err
}

func (m *Monitor) isDue(c Check) bool {
	since := time.Since(m.requestedAt)
	switch {
	case m.pending != nil:
		return false
	case c.Decisive, c.Always, m.err != nil, m.Suspected():
		return since >= RequestInterval
	}
	return c.FollowUp && since >= followUpInterval && m.load.hasUnchecked()
}

// send sends a request, and waits for its result until RequestTimeout.
func (m *Monitor) send(ctx context.Context, c Check) {
	m.requestedAt = time.Now()
	m.wasServed = false
	m.suspected.Store(false)

	stopped := ctx.Done()
	ctx, cancel := context.WithCancel(ctx)
	r := &request{cancel: cancel, result: make(chan error, 1), closesLine: m.load.closeLine()}
	go func() {
		defer cancel()
		r.result <- c.Request(ctx)
	}()

	select {
	case m.err = <-r.result:
		if m.err == nil {
			m.load.clear()
		}
	case <-stopped:
	case <-time.After(RequestTimeout):
		m.err = ErrNoResponse
		m.pending = r
	}
}

// collectLate takes the results of requests that have exceeded RequestTimeout, and gives up on those that
// are overdue. A late success shows that the application is slow, but not that it is healthy.
func (m *Monitor) collectLate(c Check) {
	if m.queued != nil {
		if m.hasFinished(m.queued) || !m.load.excuses(c.workTimeout(), true) {
			m.setQueued(nil)
		}
	}

	switch r := m.pending; {
	case r == nil:
		return
	case m.hasFinished(r):
		m.requestedAt = time.Now() // a slow page must not occupy the application all the time
	case time.Since(m.requestedAt) < c.workTimeout():
		if m.Suspected() { // a visitor has stalled since the last one was served
			m.err = ErrNoResponse
			m.wasServed = false
		}
		return
	case r.closesLine:
		m.setQueued(r)
	default:
		r.cancel()
	}
	m.pending = nil
}

func (m *Monitor) hasFinished(r *request) bool {
	select {
	case err := <-r.result:
		if err == nil {
			m.load.noteLatePass(r == m.pending)
		}
		return true
	default:
		return false
	}
}

func (m *Monitor) setQueued(r *request) {
	if m.queued != nil {
		m.queued.cancel()
	}
	m.queued = r
}

// noteServed counts the visitors that were served since the last look as progress.
func (m *Monitor) noteServed(c Check) {
	served := m.served.Load()
	if served == m.servedSeen {
		return
	}
	m.servedSeen = served
	m.wasServed = true
	if !c.Decisive || isTimeout(m.err) {
		m.Progressed()
	}
}

// verdict returns the current failure, marked as ErrBusy if visitors can have caused it, or still get pages.
func (m *Monitor) verdict(c Check) error {
	switch {
	case m.err == nil:
		return nil
	case time.Since(m.outweighedAt) < outweighDuration, m.load.excuses(c.workTimeout(), isTimeout(m.err)):
		return MarkBusy(m.err)
	}
	return m.err
}

func isTimeout(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return errors.Is(err, ErrNoResponse) || (ok && timeout.Timeout())
}
