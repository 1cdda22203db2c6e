package serviceset

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/app/status/admin"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/protocol/graceful"
)

// This file reports the stops of services that run in this process. A plugin's supervisor reports its own.

// serveBuiltin runs a built-in service. That has no data, so the log suffices for a handler that it abandons.
func (u *unit) serveBuiltin(ctx context.Context, node backend.Node) error {
	ctx, outcome := graceful.Watch(ctx)
	outcome.SetDrainLimit(time.Duration(u.set.config.DrainLimit))

	err := u.impl.Serve(ctx, node)
	if abandoned := outcome.Err(nil); abandoned != nil { // noteExit reports err
		u.set.log.Warn(graceful.UncleanMessage, "service", u.Name, "err", abandoned)
	}
	return err
}

// serveLinked runs the service of a linked program.
func (u *unit) serveLinked(ctx context.Context, node backend.Node) error {
	dir := u.set.dirOf(u.Name)
	dir.ReserveStopRecord()
	beginStop := sync.OnceValue(func() *plugindata.Stop {
		notice := fmt.Sprintf("waiting for the service to finish and to save, for at most %v (Config.Patience)", backend.Duration(u.set.patience))
		return dir.BeginStop(graceful.PauseLimit, notice)
	})
	unwatch := context.AfterFunc(ctx, func() { beginStop() })
	ctx, outcome := graceful.Watch(ctx)

	err := u.impl.Serve(ctx, node)
	if unwatch() && ctx.Err() == nil { // it has returned by itself
		return err
	}

	unclean := outcome.Err(err)
	if unclean != nil {
		u.set.log.Error(graceful.UncleanMessage, "err", unclean)
	} else if err != nil && err != context.Canceled {
		u.set.log.Info("service returned an error while stopping", "err", err)
	}
	if err := beginStop().End(unclean); err != nil {
		u.set.log.Warn("cannot record the result of the stop", "err", err)
	}
	return err
}

// isStopping reports whether a process that was replaced or removed is still running.
func (set *Set) isStopping() bool {
	return set.retiring.Load() > 0 || slices.ContainsFunc(set.current(), func(u *unit) bool { return set.dirOf(u.Name).IsStopping() })
}

// checkStops names the services that take long to stop.
func (set *Set) checkStops(s *admin.Snapshot) {
	for _, name := range set.storedNames() {
		if notice := set.dirOf(name).SlowStop(); notice != "" {
			s.Advise("stop "+name, true, notice, "")
		}
	}
}

// describeUncleanStop returns the warning of the check of a service's data, or "".
func describeUncleanStop(dir plugindata.Dir) string {
	record := dir.UncleanStop()
	if record == "" {
		return ""
	}
	return fmt.Sprintf("writes may be lost, since the service did not stop cleanly (%s); its next clean stop ends this warning, and so does removing %s", record, dir.StopRecord())
}
