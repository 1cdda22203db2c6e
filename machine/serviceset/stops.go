package serviceset

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/backend/servicedir"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/monitor/admin"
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
	dir := u.store()
	dir.ReserveStopRecord()
	beginStop := sync.OnceValue(func() *plugindata.Stop {
		notice := fmt.Sprintf("waiting for the service to finish and to save, for at most %v (Config.Patience)", backend.Duration(u.set.patience))
		return dir.BeginStop(graceful.PauseLimit, notice)
	})
	unwatch := context.AfterFunc(ctx, func() { beginStop() })
	ctx, outcome := graceful.Watch(ctx)
	ctx, returned := u.withLinkedDir(ctx)
	defer returned()
	awaitDirectory := func() (string, error) {
		path, err := servicedir.From(ctx)
		if err == nil {
			u.awaitChoice(ctx)
		}
		return path, err
	}

	err := u.impl.Serve(graceful.Observe(servicedir.WithFunc(ctx, awaitDirectory)), node)
	outcome.AwaitSave()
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

// awaitOrphans waits for a plugin's processes that have outlived an earlier Onelease, or until ctx is canceled.
func (set *Set) awaitOrphans(ctx context.Context, name string) {
	timeout := time.Duration(set.config.DrainLimit) + graceful.SaveTimeout
	_ = set.storeOf(name).AwaitOrphans(ctx, timeout, set.log.With("service", name)) // a restore and a move check for orphans again
}

// isStopping reports whether a process that was replaced or removed is still running.
func (set *Set) isStopping() bool {
	return set.retiring.Load() > 0 || slices.ContainsFunc(set.current(), func(u *unit) bool { return u.store().IsStopping() })
}

// runsPlugin reports whether any plugin has yet to exit.
func (set *Set) runsPlugin() bool {
	return slices.ContainsFunc(set.current(), func(u *unit) bool { return u.plugin != nil && !syncs.IsClosed(u.done) })
}

// ReportInterruptedStops reports the services that are still stopping, since this process is about to exit. Further
// calls only wait for the first. None waits for a disk that hangs.
func (set *Set) ReportInterruptedStops() { set.interruption.Do(set.reportInterruptedStops) }

func (set *Set) reportInterruptedStops() {
	recorded := make(chan struct{})
	var stopping []*plugindata.Store
	for _, u := range set.current() {
		if dir := u.store(); dir.IsStopping() {
			set.log.Error(graceful.UncleanMessage, "service", u.Name, "err", "Onelease exits before the service has stopped")
			stopping = append(stopping, dir)
		}
	}
	go func() {
		defer close(recorded)
		for _, dir := range stopping {
			dir.InterruptStops()
		}
	}()

	select {
	case <-recorded:
	case <-time.After(time.Second):
	}
}

// checkStops names the services that take long to stop.
func (set *Set) checkStops(s *admin.Snapshot) {
	for _, store := range plugindata.AllIn(set.config.Dir) {
		if notice := store.SlowStop(); notice != "" {
			s.Advise("stop "+store.Name(), true, notice, "")
		}
	}
}

// describeUncleanStop returns the warning of the check of a service's data, or "". A removed plugin has none.
func (set *Set) describeUncleanStop(name string) string {
	dir := set.storeOf(name)
	record := dir.UncleanStop()
	if record == "" || !set.usesDir(name) {
		return ""
	}
	const format = "writes may be lost, since the service did not stop cleanly (%s); this warning ends three days after that, or when you remove %s"
	return fmt.Sprintf(format, record, dir.StopRecord())
}
