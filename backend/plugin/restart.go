package plugin

import (
	"context"
	"errors"
	"time"

	"github.com/onelease/onelease/internal/syncs"
)

// A planned restart keeps the version, so it needs no trial. The old process stops first, since it may save where the
// host cannot see. One that ignores its stop would take all of the drain limit, so without data it is not waited for.

// errPlannedRestart signals to the run loop that restart has stopped the plugin, which is no failure.
var errPlannedRestart = errors.New("plugin was stopped for a restart")

// restart replaces a running instance. It returns the successor, or nil if it has waited for the instance's exit. The
// caller then starts the next one. pause is the plugin's health while no instance has the visitors.
func (s *Supervisor) restart(ctx context.Context, old *instance, pause error) *instance {
	a := attempt{old: old, ports: s.ports.openedBy(old)}
	mayOverlap := !old.mayHaveData() && !old.keepsLock(ctx)
	defer s.ports.hold()()
	defer s.beginPause(pause)()

	old.drain(s.pauseLimit())
	if mayOverlap && s.ignoresStop(a) {
		if next := s.startBeside(ctx, a); next != nil {
			return next
		}
	}
	old.stop()
	return nil
}

// ignoresStop gives a drained instance a moment to react, and reports whether it still runs with all of its ports.
func (s *Supervisor) ignoresStop(a attempt) bool {
	select {
	case <-a.old.done:
		return false
	case <-time.After(s.timing.reaction):
		return len(s.ports.openedBy(a.old)) == len(a.ports)
	}
}

// startBeside activates a successor while the old instance still runs. It returns nil if the two cannot overlap, or if
// the old one turns out to have data, which the successor has not read.
func (s *Supervisor) startBeside(ctx context.Context, a attempt) *instance {
	a.ownPorts = a.old.ownPorts()
	next, err := s.launch(ctx, s.current)
	if err == nil {
		next.setState(Candidate)
		err = s.awaitPorts(ctx, next, a)
	}
	if err == nil {
		err = s.awaitOwnPorts(ctx, next, a)
	}
	if err == nil && a.old.mayHaveData() {
		err = errors.New("the old process has saved data")
	}
	if err != nil {
		if next != nil {
			next.killAndWait()
		}
		if ctx.Err() == nil {
			s.log.Info("new process does not start beside the old one; waiting for its exit", "err", err)
		}
		return nil
	}

	if !syncs.IsClosed(a.old.done) {
		a.old.keepFilesAtExit()
	}
	s.activate(next)
	s.log.Info("plugin restarted", "pid", next.pid(), "old_pid", a.old.pid())
	return next
}
