package plugin

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/internal/protocol/graceful"
)

// drainDeadlines are the deadlines of a draining instance. They are zero before the drain, and never move later.
type drainDeadlines struct {
	mu      sync.Mutex
	streams time.Time
	process time.Time
}

// drain asks the plugin to stop, and resets the streams that remain after limit. Only after that can
// the plugin save its state, so it is killed a grace period later.
//
// The Supervisor's own stop can shorten the limit. The kill comes no earlier then, so a slow save still finishes.
func (i *instance) drain(limit time.Duration) { i.drainWithin(limit, limit+i.s.timing.saveGrace) }

// drainWithin is like drain, but kills the process after timeout.
func (i *instance) drainWithin(limit, timeout time.Duration) {
	i.setState(Draining)
	i.s.ports.reassign()
	i.killAfter(timeout)

	ctx := i.s.serveCtx
	i.limitStreams(limitDuring(ctx, limit))
	ignoreStop := context.AfterFunc(ctx, func() { i.limitStreams(limitDuring(ctx, limit)) })
	ignoreShortening := graceful.OnShortening(ctx, i.limitStreams)
	go func() {
		<-i.done
		ignoreStop()
		ignoreShortening()
	}()
}

// limitDuring returns limit, or the limit of the stop that has canceled ctx if that is shorter.
func limitDuring(ctx context.Context, limit time.Duration) time.Duration {
	if ending, ok := errors.AsType[*backend.Ending](context.Cause(ctx)); ok {
		return min(limit, ending.Limit)
	}
	return limit
}

// killAfter kills the process if it still runs after timeout.
func (i *instance) killAfter(timeout time.Duration) {
	i.deadlines.mu.Lock()
	defer i.deadlines.mu.Unlock()
	if bringForward(&i.deadlines.process, timeout) {
		go i.ifRunningAfter(timeout, func() { i.kill(errDrainTimeout) })
	}
}

// limitStreams announces and enforces a limit, unless an earlier one applies.
func (i *instance) limitStreams(limit time.Duration) {
	i.deadlines.mu.Lock()
	defer i.deadlines.mu.Unlock()
	if !bringForward(&i.deadlines.streams, limit) {
		return
	}

	grace := i.deadlines.process.Sub(i.deadlines.streams).Round(time.Millisecond)
	drain := &pluginpb.Drain{LimitMs: limit.Milliseconds(), GraceMs: grace.Milliseconds()}
	go i.ifRunningAfter(limit, i.data.abortPipes)
	i.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Drain{Drain: drain}})
}

// bringForward sets a deadline to timeout from now, unless it is earlier. It reports whether it did.
func bringForward(deadline *time.Time, timeout time.Duration) bool {
	next := time.Now().Add(timeout)
	if !deadline.IsZero() && !next.Before(*deadline) {
		return false
	}
	*deadline = next
	return true
}

// ifRunningAfter calls f after delay, unless the process exits first.
func (i *instance) ifRunningAfter(delay time.Duration, f func()) {
	select {
	case <-time.After(delay):
		f()
	case <-i.done:
	}
}
