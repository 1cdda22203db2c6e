package plugin

import (
	"errors"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
)

// A service manager may signal a plugin together with its host, in any order, and before the host has canceled Serve.

var (
	errTerminated = errors.New("plugin got SIGTERM")
	// errPausedForSignal keeps a slow save from moving the live copy.
	errPausedForSignal = healthcheck.Pause{Step: healthcheck.Restart, Text: "paused for a restart after SIGTERM"}
)

// stopsToo reports whether the Supervisor's own stop has begun, or does so in a moment.
func (s *Supervisor) stopsToo() bool {
	const pollInterval = 20 * time.Millisecond
	for deadline := time.Now().Add(s.timing.signalSkew); !graceful.IsStopAnnounced(s.serveCtx); retry.Sleep(s.serveCtx, pollInterval) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// handleTermination restarts a plugin that has reported SIGTERM, unless it is about to be drained anyway.
func (i *instance) handleTermination() {
	if i.s.stopsToo() {
		return
	}
	switch i.getState() {
	case Running:
		syncs.Signal(i.terminated)
	case Starting, Candidate: // it has had no visitors
		i.kill(errTerminated)
	}
}

// reportDeath records the exit of a process with visitors as an unclean stop, if it has died during the Supervisor's.
// Any other crash is no stop.
func (i *instance) reportDeath() {
	hasDied := errors.Is(i.err, errDied) && i.exitCode() != 0
	if !hasDied || i.isStopReported.Swap(true) {
		return
	}

	i.s.work.Go(func() {
		if !i.s.stopsToo() {
			return
		}
		reason := errors.New(i.exit().Reason)
		i.log.Error(graceful.UncleanMessage, "err", reason, "hint", "signal only Onelease, as the unit in packaging.md does")
		i.endStop(i.s.store.BeginStop(graceful.PauseLimit, ""), reason)
	})
}
