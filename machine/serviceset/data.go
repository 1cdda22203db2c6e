package serviceset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/monitor/admin"
)

// A plugin's data belongs to the service's name. This file makes sure that no change hides it silently.

// ServicesWithData returns the names of the running services whose data needs care.
func (set *Set) ServicesWithData() (names []string) {
	for _, u := range set.current() {
		if u.hasData() {
			names = append(names, u.Name)
		}
	}
	return names
}

func hasPlugin(services []Service, name string) bool {
	return slices.ContainsFunc(services, func(s Service) bool { return s.Builtin == "" && s.Called() == name })
}

// DataLosses describes the data that none of the next services would use.
func (set *Set) DataLosses(next []Service) (losses []string) {
	if set.isNotLive() { // the machine with the data reports them
		return nil
	}
	for _, name := range set.ServicesWithData() {
		if !hasPlugin(next, name) && hasState(set.storeOf(name)) { // a named file stays where any plugin can name it
			losses = append(losses, fmt.Sprintf("the data of service %s would stay unused in %s; a plugin with name = %[1]q keeps it", name, set.storeOf(name).Data()))
		}
	}
	return append(losses, set.renamedUsers(next)...)
}

// renamedUsers describes the named files that would pass to a plugin of another name. That is no release, so it would
// start beside the plugin that has them.
func (set *Set) renamedUsers(next []Service) (losses []string) {
	for _, u := range set.current() {
		old := u.snapshot()
		if u.plugin == nil || old.UnmanagedData || hasPlugin(next, old.Name) {
			continue
		}

		used := u.inventory().Savable()
		for _, s := range next {
			if s.Builtin != "" || set.pluginNamed(s.Called()) != nil {
				continue
			}
			shared := slices.DeleteFunc(set.inventoryOf(s).Savable(), func(path string) bool { return !slices.Contains(used, path) })
			if len(shared) > 0 {
				const format = "writes to %s may be lost, since service %s would start beside service %s; a plugin with name = %[3]q keeps them"
				losses = append(losses, fmt.Sprintf(format, shared[0], s.Called(), old.Name))
			}
		}
	}
	return losses
}

// DataLossError refuses a reload, which has no way to name one of DataLosses.
func DataLossError(loss string) error {
	return userfile.Mark(fmt.Errorf("%s: to give it up, first reload with unmanaged-data = true", loss), ErrConfig)
}

// Releases returns the next services that would start a new process on data which needs care. A plugin may still avoid
// that, by taking new settings in place.
func (set *Set) Releases(next []Service) []Service {
	return slices.DeleteFunc(slices.Clone(next), func(s Service) bool {
		return s.UnmanagedData || !set.startsOnFiles(s)
	})
}

// MissedRestores returns the running plugins that await a release for a restore, but would get none from a change to the
// next services.
func (set *Set) MissedRestores(next []Service) (names []string) {
	for _, u := range set.current() {
		if u.store().IsReturning() && !hasPlugin(set.Releases(next), u.Name) {
			names = append(names, u.Name)
		}
	}
	return names
}

// startsOnFiles reports whether s is a plugin that has files, and would get a new process.
func (set *Set) startsOnFiles(s Service) bool {
	if s.Builtin != "" || set.wouldHold(s) {
		return false
	}
	inventory := set.inventoryOf(s)
	u := set.pluginNamed(s.Name)
	if u == nil {
		return inventory.HasData()
	}
	return inventory.NeedsCopy() && u.needsNewProcess(s)
}

// needsNewProcess reports whether a running plugin differs from s in more than where its program is.
func (u *unit) needsNewProcess(s Service) bool {
	running := u.snapshot()
	s.StartLimit, s.UnmanagedData = running.StartLimit, running.UnmanagedData // these need no new process
	s.ReplicateData = running.ReplicateData
	next, _ := u.fingerprint(&s) // a Change reports the error
	u.mu.Lock()
	active := u.activeFingerprint
	u.mu.Unlock()
	return strings.TrimPrefix(next, s.location()) != strings.TrimPrefix(active, running.location()) || u.rolledBack() != ""
}

// location returns the beginning of a plugin's fingerprint, which says only where its program is.
func (s *Service) location() string { return s.Path + s.Plugin.Value + s.Catalog }

func (set *Set) pluginNamed(name string) *unit {
	for _, u := range set.current() {
		if u.Name == name && u.plugin != nil {
			return u
		}
	}
	return nil
}

// PlanReleases describes what a change to the next services does to plugins' data. It fails if a copy would not fit.
func (set *Set) PlanReleases(next []Service) (notes []string, err error) {
	for _, s := range next {
		if err := set.checkReplication(s); err != nil {
			return nil, fmt.Errorf("service %s: %w", s.Name, err)
		}
		old := set.pluginNamed(s.Name)
		var lines []string
		switch {
		case set.wouldHold(s):
		case !set.startsOnFiles(s):
			isManaged := old != nil && s.Builtin == "" && !s.UnmanagedData
			if isManaged && set.inventoryOf(s).MaySave() && old.needsNewProcess(s) {
				lines = []string{"its visitors wait while it restarts, since no stop has shown yet that it saves nothing"}
			}
		case !s.UnmanagedData:
			plan, err := set.storeOf(s.Name).Plan(set.scopeOf(s))
			if err != nil {
				return nil, fmt.Errorf("service %s: %w", s.Name, err)
			}
			const pause = "its visitors wait while its data is copied (%s, %s), and until the new version has passed on all machines"
			lines = append([]string{fmt.Sprintf(pause, quantity.Of(plan.Files, "file"), quantity.Bytes(plan.Content))}, plan.Notes()...)
			for _, path := range plan.Expiring() {
				lines = append(lines, "the release deletes the copy "+path+"; to keep it, first rename it to data.before-NAME")
			}
		case old != nil && !old.snapshot().UnmanagedData:
			lines = []string{"its visitors wait while it restarts, and with unmanaged-data a refusal does not restore its data"}
		case old != nil:
			lines = []string{"with unmanaged-data, both versions use its files concurrently unless it keeps one locked"}
		}
		for _, line := range lines {
			notes = append(notes, "service "+s.Name+": "+line)
		}
	}
	return notes, nil
}

// restoreUnused undoes the release of an added plugin that a crash has interrupted. A supervisor does that for its own.
func (set *Set) restoreUnused(ctx context.Context) {
	for _, store := range set.unusedStores() {
		set.awaitOrphans(ctx, store.Name())
		if displaced, err := store.Restore(); err != nil {
			set.log.Error("cannot restore the data", "service", store.Name(), "err", err)
		} else if displaced != "" {
			set.log.Warn("data restored", "service", store.Name(), "displaced", displaced)
		}
	}
}

// pause returns what a plugin's release is waiting for, or "".
func (u *unit) pause() string {
	if err := u.plugin.Health(); errors.Is(err, healthcheck.ErrBusy) && !u.hasProcess() {
		return err.Error()
	}
	return ""
}

// exitTimeout is how long a command waits for the processes that it has replaced.
const exitTimeout = 2 * time.Second

// AwaitExits waits briefly for replaced processes, so that a command can say how they have stopped, and whether
// they have left files. It also waits for all plugins of the removed Sets.
func AwaitExits(ctx context.Context, sets, removed []*Set) {
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()
	isPending := func() bool {
		return slices.ContainsFunc(sets, (*Set).isStopping) || slices.ContainsFunc(removed, (*Set).runsPlugin)
	}
	for isPending() && retry.Sleep(ctx, startPollInterval) {
	}
}

// DescribeData returns a line for each plugin that is paused, and the texts of checkData.
func (set *Set) DescribeData() (pauses, copies []string) {
	for _, u := range set.current() {
		if u.plugin != nil && u.pause() != "" {
			pauses = append(pauses, "service "+u.Name+": "+u.pause())
		}
	}
	var s admin.Snapshot
	set.checkData(&s)
	for _, c := range s.Checks {
		copies = append(copies, c.Name+": "+c.Text)
	}
	return pauses, copies
}
