package plugin

import (
	"context"
	"errors"
	"time"

	"github.com/onelease/onelease/internal/lib/syncutil"
)

// A planned restart keeps the version, so it needs no trial. An old process can take all of the drain limit to exit, so
// visitors wait for that only if it may have something to save.

// errPlannedRestart signals to the run loop that restart has stopped the plugin, which is no failure.
var errPlannedRestart = errors.New("plugin was stopped for a restart")

// restart replaces a running instance. It returns the successor, or nil if it has waited for the instance's exit. The
// caller then starts the next one. pause is the plugin's health while no instance has the visitors.
func (s *Supervisor) restart(ctx context.Context, old *instance, pause error) *instance {
	next := s.startBeside(ctx, old)

	defer s.ports.hold()()
	defer s.beginPause(pause)()
	if next != nil && s.handOver(old, next) {
		return next
	}
	old.stop()
	return nil
}

// startBeside returns a candidate that has opened the ports of old, or nil if the two cannot overlap.
func (s *Supervisor) startBeside(ctx context.Context, old *instance) *instance {
	if old.mayHaveData() || old.keepsLock(ctx) {
		return nil
	}

	a := attempt{old: old, ports: s.ports.openedBy(old)}
	next, err := s.launch(ctx, s.current)
	if err == nil {
		next.setState(Candidate)
		err = s.awaitPorts(ctx, next, a)
	}
	if err == nil {
		return next
	}

	if next != nil {
		next.killAndWait()
	}
	if ctx.Err() == nil {
		s.log.Info("new process does not start beside the old one; stopping that first", "err", err)
	}
	return nil
}

// handOver drains old, and gives its visitors to next. If old turns out to have data, which next has not read, it kills
// next instead and reports false.
func (s *Supervisor) handOver(old, next *instance) bool {
	old.drain(s.pauseLimit())
	select {
	case <-old.done:
	case <-time.After(s.timing.firstSave):
	}
	if old.mayHaveData() {
		next.killAndWait()
		return false
	}

	if !syncutil.IsClosed(old.done) {
		old.keepFilesAtExit()
	}
	s.activate(next)
	s.log.Info("plugin restarted", "pid", next.pid(), "old_pid", old.pid())
	return true
}
