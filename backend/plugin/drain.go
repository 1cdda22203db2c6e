package plugin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/internal/graceful"
)

// drainDeadlines are the deadlines of a draining instance. They are zero before the drain, and never move later.
type drainDeadlines struct {
	mu      sync.Mutex
	streams time.Time
	process time.Time
	overdue error // the reason for a kill at the process's deadline
}

// pauseLimit returns the streams' limit while new visitors wait for the next instance.
func (s *Supervisor) pauseLimit() time.Duration {
	return graceful.Limits{Drain: s.cfg.DrainLimit}.Paused()
}

// stop drains an instance whose visitors wait for the next, and waits until it has exited.
func (i *instance) stop() {
	limit := i.s.pauseLimit()
	if i.getState() == Running {
		defer i.s.ports.excuseWait(min(limit+graceful.WorkTimeout, i.s.cfg.DrainLimit))()
	}
	i.drain(limit)
	<-i.done
}

// stopInstances stops all instances, including those that still drain. The newest saves last.
func (s *Supervisor) stopInstances() {
	instances := s.liveInstances()
	for _, i := range instances {
		i.reportStop(s.pauseLimit()) // they are one stop, whichever is waited for when Onelease exits
	}
	for _, i := range instances {
		i.stop()
	}
}

// exitTimeout returns when a stopping process is killed, and describes that for the operator. Its streams get limit.
func (i *instance) exitTimeout(limit time.Duration) (timeout time.Duration, description string) {
	grace := i.s.timing.saveGrace
	if i.seemsHung.Load() { // it would only keep its visitors waiting
		return limit + grace, fmt.Sprintf("%v (it hangs)", backend.Duration(limit+grace))
	}
	timeout = i.s.cfg.DrainLimit + grace
	return timeout, fmt.Sprintf("%v (drain-limit + %v)", backend.Duration(timeout), grace)
}

// drain asks the plugin to stop, and resets the streams that remain after limit. The Supervisor's own stop can
// shorten that. The time until the process is killed depends on neither, so a slow save still finishes.
func (i *instance) drain(limit time.Duration) {
	i.reportStop(limit)
	i.setState(Draining)
	i.stopTools()
	i.s.ports.reassign()
	timeout, description := i.exitTimeout(limit)
	i.killAfter(timeout, fmt.Errorf("%w, and was ended after %s", errDrainTimeout, description))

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
func (i *instance) killAfter(timeout time.Duration, reason error) {
	i.deadlines.mu.Lock()
	defer i.deadlines.mu.Unlock()
	if bringForward(&i.deadlines.process, timeout) {
		i.deadlines.overdue = reason
		go i.ifRunningAfter(timeout, func() { i.kill(reason) })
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

// overdueError returns the reason for a kill if the process's deadline has passed, and otherwise nil.
func (d *drainDeadlines) overdueError() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Now().Before(d.process) {
		return nil
	}
	return d.overdue
}
