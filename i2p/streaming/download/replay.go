package download

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
)

// These limits bound a visitor's wait. DESIGN.md has their reasons.
const (
	replayTimeout = time.Minute
	// headerTimeout is how long a service may take to begin its response. It gets more, up to maxHeaderTimeout, if
	// it needs that to read the whole file at hashRate, in bytes per second.
	headerTimeout    = 10 * time.Second
	maxHeaderTimeout = 3 * time.Minute
	hashRate         = 32 << 20
	// A header that took longer than promptHeaderTime shows that its service may be working through a queue. The other
	// requests to that service then get another headerTimeout, up to maxQueueTime in all.
	promptHeaderTime = time.Second
	maxQueueTime     = 30 * time.Second
	// Every checkInterval, the latest progressInterval of a body must show that the replay can finish in time.
	progressInterval = 10 * time.Second
	checkInterval    = time.Second
)

// A Replay is the time in which an heir's service repeats the bytes that a Checkpoint covers.
type Replay struct {
	backend *Backend
	port    uint16
	size    int64         // of the file, as far as it is known
	left    atomic.Int64  // bytes
	header  chan struct{} // receives a value once the service has written the response's header
	ctx     context.Context
	end     context.CancelCauseFunc
	place
}

// errMatched is the cause with which a successful Replay ends.
var errMatched = errors.New("the content matches")

// NewReplay returns the Replay of a Checkpoint by the service on a port. The caller must Run it.
func (b *Backend) NewReplay(c *Checkpoint, port uint16) *Replay {
	r := &Replay{backend: b, port: port, size: c.minFileSize(), header: make(chan struct{}, 1)}
	r.left.Store(c.Covered)
	r.ctx, r.end = context.WithCancelCause(context.Background())
	return r
}

// recordDelay is how long an heir's record may take to leave its process for the owner's successors.
const recordDelay = 500 * time.Millisecond

// AwaitRecord must precede Run. The request may end this process, and a successor that did not know of this heir
// would repeat it too.
func (r *Replay) AwaitRecord() { retry.Sleep(r.ctx, recordDelay) }

// Run waits for the Replay's turn, calls request, and waits for the end. It counts and logs the outcome, and
// returns nil if the download continues. The function request passes the stream to a service, if there is one.
func (r *Replay) Run(request func() bool) error {
	r.Refuse(r.run(request))
	r.backend.replays.remove(r)

	reason := context.Cause(r.ctx)
	switch reason {
	case errMatched:
		r.backend.continued.Add(1)
		r.backend.log.Info("continuing a download")
		return nil
	case ErrPassedOn:
	default:
		r.backend.NoteRefusal(reason)
	}
	return reason
}

// run returns a reason to end the Replay, which counts only if that was not confirmed or refused meanwhile.
func (r *Replay) run(request func() bool) error {
	if !r.backend.Serves(r.port) {
		syncs.Signal(r.backend.Unwanted)
		if r.backend.AwaitHeir(r.ctx) {
			return ErrPassedOn
		}
		return ErrOffDuty
	}

	deadline := time.Now().Add(replayTimeout)
	turn := r.backend.replays.add(r)
	if turn == nil || !r.await(turn, replayTimeout) {
		return ErrBusy
	}
	if !request() {
		return ErrNoService
	}

	requestedAt := time.Now()
	timeout := min(headerTimeout, time.Until(deadline)) + r.hashingTime()
	if !r.awaitHeader(timeout) {
		return ErrNoResponse
	}

	overtime := max(0, time.Since(requestedAt)-headerTimeout)
	return r.watchProgress(deadline.Add(overtime))
}

// await reports whether an event occurs within the timeout, and before the Replay ends.
func (r *Replay) await(event <-chan struct{}, timeout time.Duration) bool {
	select {
	case <-event:
		return r.ctx.Err() == nil
	case <-time.After(timeout):
	case <-r.ctx.Done():
	}
	return false
}

// awaitHeader reports whether the service begins its response within the timeout, or while it works through a queue.
func (r *Replay) awaitHeader(timeout time.Duration) bool {
	requestedAt := time.Now()
	for timeout > 0 && r.ctx.Err() == nil {
		hasBegun := r.await(r.header, timeout) || context.Cause(r.ctx) == errMatched
		if hasBegun {
			if time.Since(requestedAt) > promptHeaderTime {
				r.backend.replays.noteLateHeader(r.port)
			}
			return true
		}
		silence := time.Since(r.backend.replays.lastLateHeader(r.port))
		timeout = min(headerTimeout-silence, maxQueueTime-time.Since(requestedAt))
	}
	return false
}

// hashingTime returns how much longer than headerTimeout a service may need if it hashes the file for its ETag.
func (r *Replay) hashingTime() time.Duration {
	seconds := min(r.size/hashRate, int64(maxHeaderTimeout/time.Second))
	return max(0, time.Duration(seconds)*time.Second-headerTimeout)
}

// watchProgress waits for the end of the Replay. It returns a reason as soon as that cannot come before the deadline.
func (r *Replay) watchProgress(deadline time.Time) error {
	const steps = int(progressInterval / checkInterval)
	history := []int64{r.left.Load()} // of the bytes left, since the service last had to wait for a turn
	for retry.Sleep(r.ctx, min(checkInterval, time.Until(deadline))) {
		left := r.left.Load()
		remaining := time.Until(deadline)
		if r.backend.replays.isWaiting(r) {
			history = nil
		}
		history = append(history, left)

		if len(history) > steps {
			read := history[len(history)-1-steps] - left
			if float64(read)*remaining.Seconds() <= float64(left)*progressInterval.Seconds() {
				return ErrTooSlow
			}
		}
		if remaining <= 0 {
			return ErrBusy
		}
	}
	return nil
}

// Advance records that the service has written the response's header, and n more bytes of its body. It returns when
// the service may go on, or the Replay has ended.
func (r *Replay) Advance(n int) {
	syncs.Signal(r.header)
	r.left.Add(-int64(n))

	pause, turn := r.backend.replays.count(r, n)
	time.Sleep(pause)
	if turn != nil {
		r.await(turn, replayTimeout)
	}
}

// Refuse ends the Replay for a reason, unless it has ended.
func (r *Replay) Refuse(reason error) { r.end(reason) }

// Confirm ends the Replay successfully. It returns false if that was refused before.
func (r *Replay) Confirm() bool {
	r.end(errMatched)
	return context.Cause(r.ctx) == errMatched
}
