package graceful

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// UncleanMessage is the log message of every unclean stop.
const UncleanMessage = "service did not stop cleanly"

// An Outcome decides whether a service has stopped cleanly. The service's parts reach it through their context, so
// it learns of abandoned handlers whatever the service does with their errors. It is safe for concurrent use.
type Outcome struct {
	service context.Context
	looks   atomic.Int64 // see Observe

	mu           sync.Mutex
	drainLimit   time.Duration
	abandoned    []error
	paths        []string  // see WatchFiles
	saveDeadline time.Time // see CloseAtLimit
}

type outcomeKey struct{}

// outcomeOf returns the Outcome of a service's context, or nil.
func outcomeOf(service context.Context) *Outcome {
	o, _ := service.Value(outcomeKey{}).(*Outcome)
	return o
}

// Watch returns the context for a service, and its Outcome.
func Watch(ctx context.Context) (context.Context, *Outcome) {
	o := &Outcome{service: ctx}
	return context.WithValue(ctx, outcomeKey{}, o), o
}

// SetDrainLimit lets handlers continue for up to limit after the cancellation, even if their streams get less.
func (o *Outcome) SetDrainLimit(limit time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.drainLimit = limit
}

// DrainLimit returns the value of SetDrainLimit for a service's context, or 0.
func DrainLimit(service context.Context) time.Duration {
	o := outcomeOf(service)
	if o == nil {
		return 0
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	return o.drainLimit
}

// Abandon records that a service's stop leaves the work that err describes unfinished. It reports false if nobody
// will read that, because only a part of the service is stopping, or its context is not from Watch.
func Abandon(service context.Context, err error) bool {
	o := outcomeOf(service)
	if o == nil || o.service.Err() == nil {
		return false
	}

	o.abandon(err)
	return true
}

func (o *Outcome) abandon(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.abandoned = append(o.abandoned, err)
}

// Err returns why the stop was unclean, or nil. The service has been canceled, and has returned served.
func (o *Outcome) Err(served error) error {
	if OnlyReportsStop(o.service, served) {
		served = nil
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	return errors.Join(served, errors.Join(o.abandoned...))
}

// A cleanError is the result of MarkClean.
type cleanError struct{ error }

func (e cleanError) Unwrap() error { return e.error }

// MarkClean returns an error like err, for which OnlyReportsStop holds.
func MarkClean(err error) error { return cleanError{err} }

// OnlyReportsStop reports whether the error of a canceled service says no more than that it was stopped. That also
// holds for nil.
func OnlyReportsStop(service context.Context, err error) bool {
	// http.Server.Shutdown returns this at the streams' limit. If it is wrapped, a save may have timed out.
	if err == context.DeadlineExceeded {
		return true
	}
	return err == nil || hasOnlyStopCauses(err, context.Cause(service))
}

// hasOnlyStopCauses is like errors.Is, but requires a match in each branch of joined errors.
func hasOnlyStopCauses(err, cause error) bool {
	switch wrapper := err.(type) {
	case cleanError:
		return true
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(wrapper.Unwrap(), func(err error) bool { return !hasOnlyStopCauses(err, cause) })
	case interface{ Unwrap() error }:
		if inner := wrapper.Unwrap(); inner != nil {
			return hasOnlyStopCauses(inner, cause)
		}
	}
	return errors.Is(cause, err) || errors.Is(err, context.Canceled) || errors.Is(err, net.ErrClosed) || errors.Is(err, http.ErrServerClosed)
}
