package serviceset

import (
	"slices"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
)

// Plan compares next with the running services, without changing anything. The caller must have passed next to
// CompleteServices, and must end the Change.
func (set *Set) Plan(next []Service, terms Terms) (*Change, error) {
	set.changeMu.Lock()
	c := set.newChange(terms)
	c.next = nil
	for i, s := range next {
		if err := c.plan(s); err != nil {
			return nil, c.Abort(settingsError(err, i, &s))
		}
	}
	if err := checkPorts(c.next); err != nil {
		return nil, c.Abort(err)
	}
	if losses := set.DataLosses(next); len(losses) > 0 && terms == (Terms{}) { // the plan of a revision has asked
		return nil, c.Abort(DataLossError(losses[0]))
	}
	return c, nil
}

// newChange returns a Change that changes nothing. The caller must hold set.changeMu, which the Change releases.
func (set *Set) newChange(terms Terms) *Change {
	if !terms.Force {
		set.awaitHolder()
	}
	set.awaitEndOfMove()
	set.holder.setFrozen(true)
	return &Change{set: set, terms: terms, prev: set.current(), next: slices.Clone(set.current())}
}

func (c *Change) plan(s Service) error {
	if err := c.set.checkReplication(s); err != nil && !c.terms.Force {
		return err
	}
	u, err := c.planInPlace(s)
	if err != nil {
		return err
	}
	if u == nil {
		u, err = c.newUnit(s)
		if err != nil {
			return err
		}
		c.added = append(c.added, u)
	}
	c.next = append(c.next, u)
	return nil
}

func (c *Change) newUnit(s Service) (*unit, error) {
	if c.terms.Force {
		return c.set.newUnitOrPlaceholder(s), nil
	}
	return c.set.newUnit(s, true)
}

// planInPlace plans to turn the running service of the same name into s. It returns nil if that takes a new one.
func (c *Change) planInPlace(s Service) (*unit, error) {
	at := slices.IndexFunc(c.prev, func(u *unit) bool { return u.Name == s.Name && u.Builtin == s.Builtin && !u.placeholder })
	if at < 0 {
		return nil, nil
	}
	u := c.prev[at]
	changed, err := u.changed(&s)
	isRunning := c.set.group != nil && !u.finished.Load()

	switch {
	case err != nil && c.terms.Force:
		return u.unlessDifferent(&s), nil
	case err != nil:
		return nil, err
	case !changed:
		return u, nil
	case !isRunning:
		return nil, nil
	case c.terms.Force && u.hasData() && u.unlessDifferent(&s) != nil: // a revert must not release a replaced file untried
		return u, nil
	case u.plugin != nil:
		c.reloads = append(c.reloads, newPluginChange(u, s, (*plugin.Supervisor).UpdateFrom))
		return u, nil
	case c.planUpdate(u, s):
		return u, nil
	}
	return nil, u.checkReplaceable(&s)
}

// A builtinUpdate gives a running built-in service the settings of another unit, which never gets visitors.
type builtinUpdate struct {
	unit, to    *unit
	apply, undo func()
}

// planUpdate plans to give u the settings of s in place, and reports whether u can take them, and return to its own.
func (c *Change) planUpdate(u *unit, s Service) bool {
	running, ok := u.impl.(backend.Updater)
	if !ok {
		return false
	}
	to, err := c.set.newUnit(s, true)
	if err != nil {
		return false // planning a replacement reports it
	}
	apply, undo := running.PrepareUpdate(to.impl), running.PrepareUpdate(u.applied)
	if apply == nil || undo == nil {
		return false
	}

	from := &unit{Service: u.snapshot(), applied: u.applied, activeFingerprint: u.activeFingerprint}
	c.updates = append(c.updates, &builtinUpdate{
		unit:  u,
		to:    to,
		apply: func() { apply(); u.takeSettings(to) },
		undo:  func() { undo(); u.takeSettings(from) },
	})
	return true
}

// takeSettings records that a built-in service has been updated to the settings of another.
func (u *unit) takeSettings(from *unit) {
	u.setSettings(&from.Service)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.applied = from.applied
	u.activeFingerprint = from.activeFingerprint
}
