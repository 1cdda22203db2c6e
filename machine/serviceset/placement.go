package serviceset

import "slices"

// This file tells a deployment on which machines a change of plugins must be tried, and what it gives up.

// ChangesManaged reports whether the next services add, replace or remove one that can have data.
func (set *Set) ChangesManaged(next []Service) bool {
	running := set.managed()
	next = slices.DeleteFunc(slices.Clone(next), func(s Service) bool { return !s.isManaged() })
	isNew := func(s Service) bool {
		at := slices.IndexFunc(running, func(u *unit) bool { return u.Name == s.Name })
		return at < 0 || running[at].plugin == nil || running[at].needsNewProcess(s)
	}
	return len(next) != len(running) || slices.ContainsFunc(next, isNew)
}

// BringsData reports whether one of the next services would be added to data that this machine has kept for it, other
// than an older copy.
func (set *Set) BringsData(next []Service) bool {
	findsData := func(s Service) bool {
		return s.isManaged() && !set.usesDir(s.Name) && set.inventoryOf(s).HasData()
	}
	return !set.isNotLive() && slices.ContainsFunc(next, findsData)
}

// Unmanaged returns the names of the services with data that have unmanaged-data among the next ones.
func (set *Set) Unmanaged(next []Service) (names []string) {
	for _, u := range set.managed() {
		becomesUnmanaged := func(s Service) bool { return s.Name == u.Name && s.UnmanagedData }
		if slices.ContainsFunc(next, becomesUnmanaged) && u.hasData() {
			names = append(names, u.Name)
		}
	}
	return names
}

// HasLiveData reports whether the running services have data that ties their site to this machine.
func (set *Set) HasLiveData() bool {
	recorded := set.recordedLive()
	hasData := func(u *unit) bool { return u.hasData() || slices.Contains(recorded, u.Name) }
	return !set.isNotLive() && slices.ContainsFunc(set.managed(), hasData)
}
