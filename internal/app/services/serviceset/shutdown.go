package serviceset

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/lib/syncutil"
)

// ErrCut means that a shutdown was not clean: the process had to exit immediately, streams were still
// open at the limit, or a service failed to stop.
var ErrCut = errors.New("exited with open streams")

// An uncleanStopError is an ErrCut that reports a service's failure to stop, which need not involve streams.
type uncleanStopError struct{ cause error }

func (e uncleanStopError) Error() string   { return "a service did not stop cleanly: " + e.cause.Error() }
func (e uncleanStopError) Unwrap() []error { return []error{ErrCut, e.cause} }

const (
	// gracePeriod is how much longer than the DrainLimit a shutdown may take. It includes the 10 s in
	// which a plugin saves its state.
	gracePeriod = 15 * time.Second
	// Without a successor, a process keeps accepting streams until none is open, for at most idleTimeout.
	// The open ones then get lastDrainLimit.
	idleTimeout    = 3 * time.Second
	lastDrainLimit = time.Second
	// successorTimeout is how long a drain continues after its successor has gone. It outlasts an election.
	successorTimeout = 6 * time.Second
	// shutdownPollInterval is the interval between checks for streams and successors.
	shutdownPollInterval = 50 * time.Millisecond
	// drainPolls is how often the streams are counted within the Limit.
	drainPolls = 20
)

// A Shutdown gracefully stops a process that runs services. A drain refuses new streams, so it lasts only
// while another process takes them.
type Shutdown struct {
	// Limit is how long open streams may continue.
	Limit backend.Duration
	// HasSuccessor reports whether another process serves new visitors.
	HasSuccessor func() bool
	// Leave is called before the services are canceled.
	Leave func()
	// Set holds the services, which run on Host.
	Set  *Set
	Host *backend.Host
}

// Run runs serve and returns its error. When ctx is canceled, so is serve's context, with a
// backend.Ending as the cause. Run returns ErrCut if streams were open at the Limit, or a service did
// not stop cleanly. When abort is canceled it returns ErrCut immediately, with serve still running: the
// process must then exit.
func (s *Shutdown) Run(ctx, abort context.Context, serve func(context.Context) error) error {
	serveCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(nil)
	running, finish := context.WithCancel(abort)
	defer finish()

	limit := time.Duration(s.Limit)
	cut, overdue := make(chan struct{}), make(chan struct{})
	defer context.AfterFunc(ctx, func() {
		s.serveUntilIdle(running)
		if limit > lastDrainLimit {
			go s.cutWithoutSuccessor(running) // Leave may wait for the streams too
		}
		s.Leave()
		deadline := time.Now().Add(limit)
		cancel(&backend.Ending{Limit: limit})
		time.AfterFunc(limit+gracePeriod, func() { close(overdue) })
		if s.hasStreamsUntil(running, deadline) {
			close(cut)
		}
	})()

	done := make(chan error, 1)
	go func() { done <- serve(serveCtx) }()
	select {
	case err := <-done:
		return s.result(err, cut)
	case <-abort.Done():
		return ErrCut
	case <-overdue:
		if syncutil.IsClosed(cut) {
			return s.limitError()
		}
		return uncleanStopError{fmt.Errorf("still running after %v", limit+gracePeriod)}
	}
}

// serveUntilIdle waits briefly for a successor, or for a moment at which no stream is open.
func (s *Shutdown) serveUntilIdle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, min(idleTimeout, time.Duration(s.Limit)))
	defer cancel()
	for !s.HasSuccessor() && s.Host.Stats().Streams.Open > 0 && retry.Sleep(ctx, shutdownPollInterval) {
	}
}

// cutWithoutSuccessor resets the open streams once no other process serves new visitors. The services keep
// their time to save their state.
func (s *Shutdown) cutWithoutSuccessor(ctx context.Context) {
	deadline := time.Now().Add(lastDrainLimit)
	for retry.Sleep(ctx, shutdownPollInterval) {
		if s.HasSuccessor() {
			deadline = time.Now().Add(successorTimeout)
		}
		if time.Now().Before(deadline) {
			continue
		}
		if n := s.Host.ResetStreams(); n > 0 {
			s.Host.Logger().Warn("streams reset", "streams", n, "reason", "no other machine serves new visitors during a drain")
		}
	}
}

// hasStreamsUntil waits until no stream is open, and reports whether the deadline came first. A service
// without streams may outlast the deadline, for example to save its state.
func (s *Shutdown) hasStreamsUntil(ctx context.Context, deadline time.Time) bool {
	interval := time.Duration(s.Limit) / drainPolls
	for time.Now().Before(deadline) {
		if s.Host.Stats().Streams.Open == 0 {
			return !time.Now().Before(deadline) // the services may just have cut them
		}
		if !retry.Sleep(ctx, min(interval, time.Until(deadline))) {
			return false
		}
	}
	return true
}

// result returns the result of Run after serve has returned. If cut is closed, the services have closed
// their remaining streams at the Limit, so the result includes ErrCut.
func (s *Shutdown) result(err error, cut <-chan struct{}) error {
	if syncutil.IsClosed(cut) {
		return errors.Join(err, s.limitError())
	}
	if err == nil {
		return s.Set.Late()
	}
	return err
}

func (s *Shutdown) limitError() error { return fmt.Errorf("%w, after %v", ErrCut, s.Limit) }
