package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// A standard is what a new instance must achieve. It need be no better than the one that it replaces.
type standard struct {
	ports       []portKey
	servesPages bool
	// old is the instance whose health it must match, if any.
	old *instance
	// alone means that no other instance runs, or can start until this one has exited.
	alone bool
}

// standardOf returns the standard that old sets, which may be nil.
func (s *Supervisor) standardOf(ctx context.Context, old *instance) standard {
	if old == nil {
		return standard{}
	}
	return standard{ports: s.ports.openedBy(old), servesPages: old.checkPages(ctx) == nil, old: old}
}

// tryBeside is like try, but drains old afterwards. If the new version is refused, it returns old.
func (s *Supervisor) tryBeside(ctx context.Context, next *spec, old *instance, want standard) (*instance, error) {
	i, err := s.try(ctx, next, want)
	if err != nil {
		return old, err
	}
	if old != nil {
		s.log.Info("plugin replaced; draining the old process", "pid", i.pid(), "old_pid", old.pid(), "limit", s.cfg.DrainLimit)
		old.drain(s.cfg.DrainLimit)
	}
	return i, nil
}

// try starts an instance, and returns it once it has passed its probation.
func (s *Supervisor) try(ctx context.Context, next *spec, want standard) (*instance, error) {
	i, err := s.launch(ctx, next)
	if err != nil {
		return nil, err
	}

	i.setState(Candidate)
	err = s.awaitPorts(ctx, i, want)
	if err == nil && want.servesPages {
		err = s.awaitPages(ctx, i)
	}
	if err == nil {
		s.activate(i)
		s.log.Info("plugin on probation", "pid", i.pid(), "duration", s.cfg.Probation)
		err = s.awaitProbation(ctx, i, want.old)
	}
	if err == nil && want.servesPages { // it may have opened further ports, or failed under visitors
		err = s.awaitPages(ctx, i)
	}

	switch {
	case err == nil:
		return i, nil
	case want.alone:
		i.stop()
	default:
		i.drain(s.cfg.DrainLimit)
	}
	return nil, err
}

// awaitPorts waits until a new instance has opened the wanted ports, or portGrace has passed. It fails if
// the instance exits, or should have a port and has none by then.
func (s *Supervisor) awaitPorts(ctx context.Context, i *instance, want standard) error {
	var oldExited <-chan struct{}
	if want.old != nil && !want.alone {
		oldExited = want.old.done
	}
	timeout := time.NewTimer(s.timing.portGrace)
	defer timeout.Stop()
	for !want.isMetBy(s.ports.openedBy(i)) {
		select {
		case <-i.opened:
		case <-oldExited:
			return nil
		case <-timeout.C:
			if len(want.ports) > 0 && len(s.ports.openedBy(i)) == 0 {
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

// isMetBy reports whether the opened ports suffice. After a restart the old ones are unknown, but a page
// needs one.
func (want standard) isMetBy(opened []portKey) bool {
	if want.old == nil && want.servesPages {
		return len(opened) > 0
	}
	return !slices.ContainsFunc(want.ports, func(key portKey) bool { return !slices.Contains(opened, key) })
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
