package serviceset

import (
	"slices"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/namedpath"
)

// This file gives each service its plugindata.Inventory, which alone says what its data is.

func (set *Set) storeOf(name string) *plugindata.Store { return plugindata.Of(set.config.Dir, name) }

func (u *unit) store() *plugindata.Store { return u.set.storeOf(u.Name) }

// NamedPaths returns the paths in a plugin's settings, variables and arguments.
func (s *Service) NamedPaths() []string {
	if s.Command != nil {
		return command.NamedPaths(s.Command, s.effectiveSettings(), s.Env)
	}
	return namedpath.In(s.effectiveSettings(), s.Env)
}

func (set *Set) scopeOf(s Service) plugindata.Scope {
	return plugindata.Scope{Named: s.NamedPaths(), Hidden: set.hidden, IsUnconfined: s.Unconfined}
}

func (u *unit) scope() plugindata.Scope { return u.set.scopeOf(u.snapshot()) }

func (set *Set) inventoryOf(s Service) plugindata.Inventory {
	return set.storeOf(s.Name).Inventory(set.scopeOf(s))
}

func (u *unit) inventory() plugindata.Inventory { return u.set.inventoryOf(u.snapshot()) }

// unusedStores returns the Stores that no service has, as after a plugin's removal.
func (set *Set) unusedStores() []*plugindata.Store {
	return slices.DeleteFunc(plugindata.AllIn(set.config.Dir), func(store *plugindata.Store) bool { return set.usesDir(store.Name()) })
}

func (set *Set) usesDir(name string) bool {
	return slices.ContainsFunc(set.current(), func(u *unit) bool { return u.Name == name && u.Builtin == "" })
}

// hasState reports whether a Store's state directory has data, whichever service uses it.
func hasState(store *plugindata.Store) bool { return store.Inventory(plugindata.Scope{}).HasState() }

// isManaged reports whether s is a service whose files would need care.
func (s *Service) isManaged() bool { return s.Builtin == "" && !s.UnmanagedData }

func (u *unit) isManaged() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.Service.isManaged()
}

func (set *Set) managed() []*unit {
	return slices.DeleteFunc(slices.Clone(set.current()), func(u *unit) bool { return !u.isManaged() })
}

// hasData reports whether u has data that needs care.
func (u *unit) hasData() bool { return u.isManaged() && u.inventory().HasData() }

// forgetNamedPaths makes the start of an added plugin a first deployment, even if a removed or refused one had its name.
func (c *Change) forgetNamedPaths(added *unit) {
	isKnown := slices.ContainsFunc(c.prev, func(u *unit) bool { return u.Name == added.Name })
	if isKnown || c.terms.Force || added.plugin == nil {
		return
	}
	_ = added.store().SetNamedPaths(nil) // otherwise the start may ask the operator for a directory
}
