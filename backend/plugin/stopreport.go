package plugin

import (
	"cmp"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/lib/syncutil"
	"github.com/onelease/onelease/internal/protocol/graceful"
)

// reportStop records the stop that begins now for the status, unless it is already recorded. Its streams get limit.
// Only a process with visitors counts: a refused candidate has lost nothing, and must not end a warning.
// A process that has exited by itself is not stopped.
func (i *instance) reportStop(limit time.Duration) {
	hasVisitors := i.getState() == Running && !syncutil.IsClosed(i.closing)
	if !hasVisitors || i.isStopReported.Swap(true) {
		return
	}

	_, timeout := i.exitTimeout(limit)
	notice := "waiting for the plugin to finish and to save, for at most " + timeout
	stop := plugindata.Dir(i.s.cfg.Dir).BeginStop(graceful.PauseLimit, notice)
	go i.ifRunningAfter(graceful.PauseLimit, func() { i.log.Info("waiting for plugin to stop", "pid", i.pid(), "limit", timeout) })
	i.atExit(func() {
		var result error
		if !i.exitedCleanly() {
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
