package serviceset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/internal/retry"
)

// A plugin need not open a port, since it may only dial. But one that has done neither may be stuck, and then its
// visitors get errors. That counts as a failure while no other service of the site has a port.

var errIdle = errors.New("the plugin has opened no port, and has not dialed")

// newestInstance returns a plugin's latest process, if it has any.
func (u *unit) newestInstance() (_ plugin.InstanceStats, ok bool) {
	if u.plugin == nil {
		return plugin.InstanceStats{}, false
	}

	instances := u.plugin.Stats().Instances
	if len(instances) == 0 {
		return plugin.InstanceStats{}, false
	}
	return instances[0], true
}

// isIdle reports whether u is a plugin that is ready but does nothing, and none of the services has a port.
func (u *unit) isIdle(services []*unit) bool {
	i, ok := u.newestInstance()
	isReady := ok && (i.State == plugin.Running || i.State == plugin.Candidate)
	return isReady && i.Idle && !slices.ContainsFunc(services, (*unit).mayHavePorts)
}

func (u *unit) mayHavePorts() bool { return u.bridge() != nil || u.isHeld() || len(u.Ports()) > 0 }

// awaitUse waits while isIdle holds, and fails once the plugin has had its start-limit.
func (u *unit) awaitUse(ctx context.Context, services []*unit) error {
	s := u.snapshot()
	for u.isIdle(services) {
		if i, ok := u.newestInstance(); ok && time.Since(i.Since) > s.startLimit() {
			const format = "%w within the start-limit of %v; if it dials only later, let it look up a name when it starts"
			return fmt.Errorf("service %s: %w", u.Name, u.Explain(fmt.Errorf(format, errIdle, backend.Duration(s.startLimit()))))
		}
		if !retry.Sleep(ctx, startPollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// awaitUses calls awaitUse for the plugins that succeed no running one. Those need be no better than that.
func (c *Change) awaitUses(ctx context.Context) error {
	if c.trial.Lenient {
		return nil
	}

	plugins := slices.Clone(c.added)
	for _, r := range c.reloads {
		if !r.hadProcess {
			plugins = append(plugins, r.unit)
		}
	}

	for _, u := range plugins {
		if err := u.awaitUse(ctx, c.next); err != nil {
			return err
		}
	}
	return nil
}
