package serviceset

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/monitor/admin"
)

// A plugin's data belongs to the service's name. This file makes sure that no change hides it silently.

func (set *Set) dirOf(name string) plugindata.Dir { return plugindata.Of(set.config.Dir, name) }

func (u *unit) hasData() bool {
	s := u.snapshot()
	return s.Builtin == "" && !s.UnmanagedData && u.set.dirOf(s.Name).HasData()
}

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
		if !hasPlugin(next, name) {
			losses = append(losses, fmt.Sprintf("the data of service %s would stay unused in %s; a plugin with name = %[1]q keeps it", name, set.dirOf(name).Data()))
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

		used := set.savablePaths(old)
		for _, s := range next {
			shared := slices.DeleteFunc(set.savablePaths(s), func(path string) bool { return !slices.Contains(used, path) })
			if len(shared) > 0 && set.pluginNamed(s.Called()) == nil {
				const format = "writes to %s may be lost, since service %s would start beside service %s; a plugin with name = %[3]q keeps them"
				losses = append(losses, fmt.Sprintf(format, shared[0], s.Called(), old.Name))
			}
		}
	}
	return losses
}

// savablePaths returns the paths in a plugin's settings at which it may keep data.
func (set *Set) savablePaths(s Service) []string {
	if s.Builtin != "" {
		return nil
	}
	return confine.SavablePaths(slices.AppendSeq(set.hidden(), maps.Keys(userfile.ProtectedPaths())), s.NamedPaths())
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
		if set.dirOf(u.Name).IsReturning() && !hasPlugin(set.Releases(next), u.Name) {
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
	hasData := set.dirOf(s.Name).HasData()
	u := set.pluginNamed(s.Name)
	if u == nil {
		return hasData
	}
	return (hasData || len(set.savablePaths(s)) > 0) && u.needsNewProcess(s)
}

// needsNewProcess reports whether a running plugin differs from s in more than where its program is.
func (u *unit) needsNewProcess(s Service) bool {
	running := u.snapshot()
	s.StartLimit, s.UnmanagedData = running.StartLimit, running.UnmanagedData // these need no new process
	next, _ := u.fingerprint(&s)                                              // a Change reports the error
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
		old := set.pluginNamed(s.Name)
		var lines []string
		switch {
		case set.wouldHold(s):
		case !set.startsOnFiles(s):
			isManaged := old != nil && s.Builtin == "" && !s.UnmanagedData
			if isManaged && !set.dirOf(s.Name).HasStoppedEmpty() && old.needsNewProcess(s) {
				lines = []string{"its visitors wait while it restarts, since no stop has shown yet that it saves nothing"}
			}
		case !s.UnmanagedData:
			plan, err := set.dirOf(s.Name).Plan(set.hidden(), set.savablePaths(s)...)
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
	for _, name := range set.storedNames() {
		if set.usesDir(name) {
			continue
		}

		set.awaitOrphans(ctx, name)
		if displaced, err := set.dirOf(name).Restore(); err != nil {
			set.log.Error("cannot restore the data", "service", name, "err", err)
		} else if displaced != "" {
			set.log.Warn("data restored", "service", name, "displaced", displaced)
		}
	}
}

// storedNames returns the names of the services that have a directory.
func (set *Set) storedNames() (names []string) {
	if set.config.Dir == "" {
		return nil
	}
	entries, _ := os.ReadDir(plugindata.ServicesDir(set.config.Dir)) // only plugins create it
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

func (set *Set) usesDir(name string) bool {
	return slices.ContainsFunc(set.current(), func(u *unit) bool { return u.Name == name && u.Builtin == "" })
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

// checkData names the copies of each service's data. It warns of data that may not be served: that which no service
// uses, as after a restart with another name, and that which a replaced process has left. It also warns of
// an unclean stop.
func (set *Set) checkData(s *admin.Snapshot) {
	for _, name := range set.storedNames() {
		dir := set.dirOf(name)
		isUnused := !set.usesDir(name) && dir.HasData() && dir.CheckData() == nil // the operator may have moved it away
		var parts []string
		unclean := set.describeUncleanStop(name)
		if unclean != "" {
			parts = append(parts, unclean)
		}
		if isUnused {
			parts = append(parts, fmt.Sprintf("no service uses the data in %s: give its plugin name = %q, or move that directory away", dir.Data(), name))
		}
		linkErr := dir.CheckNoLink()
		if linkErr != nil {
			parts = append(parts, linkErr.Error())
		}
		lacksRoom := dir.LacksRoom()
		if lacksRoom {
			parts = append(parts, "the disk is filling up: make room, since copies that take much of it are deleted shortly before it is full, unless you have renamed them")
		}
		if kept := dir.Kept(); len(kept) > 0 {
			parts = append(parts, "copies from before releases: "+strings.Join(kept, ", "))
		}
		if displaced := dir.Displaced(); len(displaced) > 0 {
			parts = append(parts, "files that restores have displaced: "+strings.Join(displaced, ", "))
		}
		left := dir.ExitCopies()
		if len(left) > 0 {
			parts = append(parts, "files from the exit of a replaced process, which its successor may not have read "+
				"(remove them if the site lacks no data, as when the new version has created these files; "+
				"otherwise see docs/plugin-data.md, since a return to them drops newer writes): "+strings.Join(left, ", "))
		}
		if expected := dir.ExpectedCopies(); len(expected) > 0 {
			parts = append(parts, "a replaced process is still stopping, and any files that it leaves will be kept in "+strings.Join(expected, ", "))
		}
		if text := strings.Join(parts, "; "); text != "" {
			needsAction := unclean != "" || isUnused || lacksRoom || linkErr != nil || len(left) > 0
			s.Advise("data "+name, !needsAction, text, text)
		}
	}
}
