package plugin

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/syncs"
)

// reportStop records the stop that begins now for the status, unless it is already recorded. Its streams get limit.
// Only a process with visitors counts: a refused candidate has lost nothing.
// A process that has exited by itself is not stopped.
func (i *instance) reportStop(limit time.Duration) {
	hasVisitors := i.getState() == Running && !syncs.IsClosed(i.closing)
	if !hasVisitors || i.isStopReported.Swap(true) {
		return
	}

	_, timeout := i.exitTimeout(limit)
	notice := "waiting for the plugin to finish and to save, for at most " + timeout
	stop := i.s.store.BeginPluginStop(graceful.PauseLimit, notice, i.mayHaveData)
	go i.ifRunningAfter(graceful.PauseLimit, func() { i.log.Info("waiting for plugin to stop", "pid", i.pid(), "limit", timeout) })
	i.atExit(func() {
		var result error
		if i.mayHaveLostWrites() {
			result = errors.New(i.exit().Reason)
		}
		i.endStop(stop, result)
	})
}

func (i *instance) endStop(stop *plugindata.Stop, result error) {
	if err := stop.End(result); err != nil {
		i.log.Warn("cannot record the result of the stop", "err", err)
	}
}

// errUnfinished marks the result of a Run that has given up waiting for its service or its handlers.
var errUnfinished = errors.New("service did not finish")

// hangs are the failures of a plugin that has not finished, and has reported no error of its own.
var hangs = []error{errUnfinished, errDrainTimeout, errHung, errNoProgress, errNotReading}

// mayHaveLostWrites reports whether the stop of a process that has exited deserves a warning. A service's own error
// always does, since it may concern data that the host knows nothing of.
func (i *instance) mayHaveLostWrites() bool {
	if i.exitedCleanly() {
		return false
	}
	isHang := slices.ContainsFunc(hangs, func(hang error) bool { return errors.Is(i.err, hang) })
	return !isHang || i.mayHaveData()
}

// onlyAbandoned matches the result of a stored plugin that has only abandoned handlers, and sends no code for that.
var onlyAbandoned = regexp.MustCompile(`^service:( HTTP on port \d+: abandoned \d+ running handlers?: a handler should return when its request's context is canceled)+$`)

// isUnfinished reports whether the status of Run means no more than errUnfinished.
func isUnfinished(s *status.Status) bool {
	return s.Code() == codes.DeadlineExceeded || s.Code() == codes.Aborted || onlyAbandoned.MatchString(s.Message())
}

// stopResult is like closeReason, for a process that may have been asked to stop.
func (i *instance) stopResult(err error) error {
	reason := i.closeReason(err)
	if i.getState() != Draining {
		return reason
	}

	switch code := i.exitCode(); {
	case status.Code(err) == codes.DeadlineExceeded: // a Go plugin exits by itself then
		return cmp.Or(i.deadlines.overdueError(), reason)
	case reason == errDied && code == 0: // it has exited without returning from Run
		return nil
	case reason == nil && code > 0:
		return errDied
	}
	return reason
}
