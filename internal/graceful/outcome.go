package graceful

import (
	"context"
	"errors"
	"fmt"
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

	mu            sync.Mutex
	drainLimit    time.Duration
	abandoned     []error
	usesDirectory bool
	paths         []string  // see WatchFiles
	saveDeadline  time.Time // see CloseAtLimit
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
	switch {
	case !OnlyReportsStop(o.service, served):
	case WrapsCancellation(o.service, served) && o.hasData():
		served = fmt.Errorf("%w: %s", served, canceledSaveHint)
	default:
		served = nil
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	return errors.Join(served, errors.Join(o.abandoned...))
}

const canceledSaveHint = "save with context.WithoutCancel(ctx), or return ctx.Err() unchanged if nothing has failed"

// WrapsCancellation reports whether err says that an operation has failed because the service was canceled, as a
// save with its context does. The context's own error, unchanged, does not say that.
func WrapsCancellation(service context.Context, err error) bool {
	cause := context.Cause(service)
	return hasWrappedLeaf(err, false, func(leaf error) bool { return errors.Is(leaf, context.Canceled) || errors.Is(cause, leaf) })
}

// hasWrappedLeaf reports whether an innermost error matches, and has been given a message. Joining errors adds none.
func hasWrappedLeaf(err error, isWrapped bool, matches func(error) bool) bool {
	switch wrapper := err.(type) {
	case nil, cleanError:
		return false
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(wrapper.Unwrap(), func(err error) bool { return hasWrappedLeaf(err, isWrapped, matches) })
	case interface{ Unwrap() error }:
		if inner := wrapper.Unwrap(); inner != nil {
			return hasWrappedLeaf(inner, true, matches)
		}
	}
	return isWrapped && matches(err)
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
