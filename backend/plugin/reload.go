package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// A reload has three phases. The old instance drains only after the last, so a failure in any of
// them leaves it serving:
//
//	start beside the old one --> open its ports --> serve new streams, on probation
//
// The old program and settings are kept for a while longer, in case the new ones fail only once
// they are alone; see versions.

type reload struct {
	ctx     context.Context
	source  *Config    // nil for the current one
	inPlace bool       // see UpdateFrom
	result  chan error // buffered
}

// Reload rereads the program and settings that the Config names, and replaces the running instance
// even if nothing has changed. The new instance starts alongside the old one. Once the new instance
// is ready and has opened the same ports, or other ports and a grace period has passed, it receives
// new and unaccepted streams. If it is still running and healthy after Config.Probation, the old
// instance drains. Otherwise the old instance takes its ports back, restarts keep using the old
// program and settings, and the error gives the reason. If no instance is running, Reload starts one
// immediately.
//
// Reload returns once the probation is over; the old instance may still be draining. It fails with
// ErrNotServing unless Serve is running.
func (s *Supervisor) Reload(ctx context.Context) error { return s.request(reload{ctx: ctx}) }

// ReloadFrom is like Reload, but takes the program, settings and limits from c, as do later calls of
// Reload if this one succeeds. The other fields of c are only validated.
func (s *Supervisor) ReloadFrom(ctx context.Context, c Config) error {
	if err := c.check(); err != nil {
		return err
	}
	return s.request(reload{ctx: ctx, source: &c})
}

func (s *Supervisor) request(r reload) error {
	s.mu.Lock()
	serving, closing := s.serving, s.closing
	s.mu.Unlock()
	if !serving {
		return fmt.Errorf("reload plugin %s: %w", s.cfg.Name, ErrNotServing)
	}
	r.result = make(chan error, 1)
	select {
	case s.reloads <- r:
	case <-r.ctx.Done():
		return context.Cause(r.ctx)
	case <-closing.Done():
		return fmt.Errorf("reload plugin %s: %w", s.cfg.Name, ErrNotServing)
	}
	return <-r.result
}

// replace carries out a reload, and replies to it. It returns the instance that serves afterwards:
// the new one, or else old, which is nil if none was running.
func (s *Supervisor) replace(ctx context.Context, r reload, old *instance, v *versions) *instance {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(r.ctx, func() { cancel(context.Cause(r.ctx)) })()
	source := cmp.Or(r.source, s.source)
	next, err := source.resolve()
	updatable := err == nil && r.inPlace && old != nil && next.sameProgram(old.spec)
	if updatable && old.update(ctx, next.settings) {
		s.log.Info("plugin settings applied", "pid", old.pid())
		v.current.release()
		s.source, v.current = source, next
		s.noteReloaded()
		r.result <- nil
		return old
	}
	var i *instance
	if err == nil {
		i, err = s.try(ctx, next, old)
	}
	if err != nil {
		next.release()
		s.log.Error("cannot replace plugin; keeping the old version", "err", err)
		s.keep(v.current, err)
		if old != nil {
			err = fmt.Errorf("the old process keeps serving: %w", err)
		}
		r.result <- fmt.Errorf("reload failed; %w", err)
		return old
	}
	s.source = source
	v.advance(next, old != nil)
	if old != nil {
		s.log.Info("plugin replaced; draining the old process", "pid", i.pid(), "old_pid", old.pid(), "limit", s.cfg.DrainLimit)
		old.drain(s.cfg.DrainLimit)
	}
	s.reapLater(i)
	s.noteReloaded()
	r.result <- nil
	return i
}

func (s *Supervisor) noteReloaded() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reloaded++
	s.rolledBack = ""
}

// try starts an instance beside old, which may be nil, and returns it once it has passed its
// probation.
func (s *Supervisor) try(ctx context.Context, next *spec, old *instance) (*instance, error) {
	i, err := s.launch(ctx, next)
	if err != nil {
		return nil, err
	}
	if old != nil {
		i.setState(Candidate)
		err = s.awaitPorts(ctx, i, old)
	}
	if err == nil {
		s.activate(i)
		s.log.Info("plugin on probation", "pid", i.pid(), "duration", s.cfg.Probation)
		err = s.awaitProbation(ctx, i, old)
	}
	if err != nil {
		i.drain(s.cfg.DrainLimit)
		if old != nil {
			s.reapLater(old)
		}
		return nil, err
	}
	return i, nil
}

// awaitPorts waits until a new instance has opened the old one's ports, or portGrace has passed. It
// fails if the new one exits, or has opened no port by then.
func (s *Supervisor) awaitPorts(ctx context.Context, i, old *instance) error {
	timeout := time.NewTimer(s.timing.portGrace)
	defer timeout.Stop()
	for !s.ports.hasOpenedAll(i, old) {
		select {
		case <-i.opened:
		case <-old.done:
			return nil
		case <-timeout.C:
			if !s.ports.hasOpenedAny(i) {
				return fmt.Errorf("new process opened no port within %v", s.timing.portGrace)
			}
			s.log.Warn("new plugin process has not opened all previous ports; taking over anyway")
			return nil
		case <-i.closing:
			return i.exitError()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// awaitProbation waits for the end of a new instance's probation, and fails if the instance exits.
// An instance that is less healthy than old gets as long again to recover.
func (s *Supervisor) awaitProbation(ctx context.Context, i, old *instance) error {
	const checks = 10 // per Probation
	for n := 1; ; n++ {
		select {
		case <-time.After(s.cfg.Probation / checks):
		case <-i.closing:
			return i.exitError()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		switch problem := i.healthError(); {
		case n < checks:
		case problem == "" || old == nil || old.healthError() != "":
			return nil
		case n == 2*checks:
			return errors.New("new process is unhealthy: " + problem)
		}
	}
}

// exitError waits until a new instance whose control stream has closed has exited, and returns why.
func (i *instance) exitError() error {
	<-i.done
	return fmt.Errorf("new process exited: %w", cmp.Or(i.err, errServiceDone))
}

// keep makes sure that restarts can use a version that was to be replaced, and records why.
func (s *Supervisor) keep(old *spec, reason error) {
	if err := old.preserve(s.cfg.TempDir); err != nil {
		s.log.Error("cannot keep a copy of the old program, so it cannot be restarted", "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rolledBack = reason.Error()
}

// maxTrialFailures is how often a new version may fail before the previous one returns.
const maxTrialFailures = 2

// versions holds the specs that restarts use.
type versions struct {
	current *spec // nil until there is something to run
	// previous is the last spec that was not on trial, until an instance of current has run for
	// backoff.stable. failures counts the failures of current meanwhile.
	previous *spec
	failures int
}

// advance makes next the current version, on trial. A version that is itself on trial, or has no
// running instance, is not worth returning to, and leaves the previous one in place.
func (v *versions) advance(next *spec, running bool) {
	previous := v.current
	if v.previous != nil || !running {
		v.current.release()
		previous = v.previous
	}
	*v = versions{current: next, previous: previous}
}

// confirm ends the trial of the current version.
func (v *versions) confirm() {
	v.previous.release()
	v.previous = nil
}

// fail records a failure of the current version, and reports whether the previous one has replaced it.
func (v *versions) fail() bool {
	v.failures++
	if v.previous == nil || v.failures < maxTrialFailures {
		return false
	}
	v.current.release()
	*v = versions{current: v.previous}
	return true
}
