package serviceset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/syncs"
)

// Terms say how a Change is judged. The zero value is for a reload, whose operator has just edited this machine.
type Terms struct {
	// Strict is for a revision. It also judges the health of added services, and refuses to leave a working home page
	// without a service.
	Strict bool
	// MayLosePages means that the operator has accepted that, and any failing page or health check.
	MayLosePages bool
	// Force skips the trial. The Change then ends where a start would, even if a service fails.
	Force bool
}

// A Change is the way from the running services to any others:
//
//	            Prepare                          Prepare
//	planned --> started, without visitors --> promoted, on trial --Commit--> the old services drain
//	   \________________\________________________\___Abort--> the old services have the visitors again
//
// The old services run until Commit, so Abort cannot fail. A plugin with data is the exception: its old process has
// stopped, and its visitors wait for Commit. The Set accepts no other Change until either is called.
type Change struct {
	set     *Set
	terms   Terms
	prev    []*unit
	next    []*unit
	added   []*unit // includes built-in services with settings that they cannot apply in place
	updates []*builtinUpdate
	reloads []*pluginChange

	trial    *trial.Trial // nil unless Prepare has started anything
	promoted bool
	once     sync.Once
	unwatch  func() bool
}

// Reload makes the services match next, which must have been passed to CompleteServices. Services are identified by
// name, and unchanged ones are not disturbed. Reload calls onValid once the new settings are known to be valid. After
// an error nothing has changed.
func (set *Set) Reload(ctx context.Context, next []Service, onValid func() error) error {
	c, err := set.Plan(next, Terms{})
	if err != nil {
		return err
	}
	if err := onValid(); err != nil {
		return c.Abort(err)
	}
	return c.run(ctx)
}

// run prepares a Change, and ends it.
func (c *Change) run(ctx context.Context) error {
	defer AwaitExits(ctx, []*Set{c.set}, nil)
	if err := c.Prepare(ctx); err != nil {
		return c.Abort(err)
	}
	return c.Commit()
}

var errStopping = errors.New("the services are stopping")

// Prepare starts the new services beside the old ones, and runs their trial. After an error, the caller must call
// Abort. If the Set stops first, the Change is aborted.
func (c *Change) Prepare(ctx context.Context) error {
	g := c.set.group
	switch {
	case g == nil: // Serve will start the new services
		return nil
	case c.set.stopped || g.ctx.Err() != nil:
		return errStopping
	case len(c.added)+len(c.outgoing())+len(c.updates) == 0:
		return nil
	}
	if err := c.checkHeld(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(g.ctx, func() { cancel(errStopping) })()

	c.trial = c.newTrial()
	c.measure(ctx)
	defer c.stopPreviews()
	if err := c.start(ctx); err != nil {
		return err
	}
	c.enterCandidates()
	if c.terms.Force {
		c.promoteWithoutTrial()
	} else if err := c.trial.Run(ctx); err != nil {
		return err
	}
	c.unwatch = context.AfterFunc(g.ctx, func() { c.abort(errStopping) })
	return nil
}

// IsOnTrial reports whether Prepare has given visitors to anything new.
func (c *Change) IsOnTrial() bool { return c.promoted }

// Check returns why a service that is on trial has failed since Prepare, or nil.
func (c *Change) Check() error {
	if c.set.replicator.isTakingOver.Load() {
		return errTakeover
	}
	return c.trial.Check()
}

// without returns the units that are not among others.
func without(units, others []*unit) []*unit {
	return slices.DeleteFunc(slices.Clone(units), func(u *unit) bool { return slices.Contains(others, u) })
}

// leaving returns the services that Commit stops.
func (c *Change) leaving() []*unit { return without(c.prev, c.next) }

// outgoing returns the services that may give up a port.
func (c *Change) outgoing() []*unit { return append(c.leaving(), c.reloaded()...) }

func (c *Change) reloaded() (all []*unit) {
	for _, r := range c.reloads {
		all = append(all, r.unit)
	}
	return all
}

func (c *Change) beginHandover() { c.set.ports.begin(append(c.reloaded(), c.added...), c.outgoing()) }

// start starts all new services and versions, and waits until they have opened their ports.
func (c *Change) start(ctx context.Context) error {
	c.installHeld()
	c.beginHandover()
	for _, r := range c.reloads {
		r.launch()
	}
	for _, r := range slices.Clone(c.reloads) {
		err := r.await(ctx)
		if err != nil && c.terms.Force && ctx.Err() == nil {
			c.replacePlugin(r)
		} else if err != nil {
			return err
		}
	}

	var releases []*pluginChange
	started := slices.Clone(c.added)
	for _, u := range c.added {
		u.onTrial.Store(true)
		c.forgetNamedPaths(u)
		u.isFresh.Store(u.isManaged() && !u.hasData())
		if !c.terms.Force && u.hasData() && !u.isHeld() {
			releases = append(releases, c.startOnData(u))
			started = without(started, []*unit{u})
			continue
		}
		u.inheritsPorts = c.trial.KeepsHome && c.trial.Standard.HasHome() && len(c.added) == 1 && c.takesHomeAway()
		c.set.start(u)
	}
	c.startPreviews()
	for _, r := range releases {
		if err := r.await(ctx); err != nil {
			return fmt.Errorf("service %s: %w", r.unit.Name, err)
		}
	}
	for _, u := range slices.Concat(started, c.previews()) {
		if err := u.awaitStart(ctx, c.awaitsPortOf(u)); err != nil && !c.terms.Force {
			return fmt.Errorf("service %s: %w", u.Name, err)
		}
	}
	if err := c.awaitUses(ctx); err != nil {
		return err
	}
	return ctx.Err()
}

// startOnData starts an added plugin whose data exists already. That is a release, so it must await the verdict too.
func (c *Change) startOnData(u *unit) *pluginChange {
	r := newPluginChange(u, u.snapshot(), (*plugin.Supervisor).UpdateFrom)
	c.reloads = append(c.reloads, r)
	u.change.Store(r)
	c.set.start(u)
	for u.process.Load() == nil && !syncs.IsClosed(u.done) { // until the supervisor takes requests
		time.Sleep(startPollInterval)
	}
	r.launch()
	return r
}

// takesHomeAway reports whether a service that leaves has the port of browsers.
func (c *Change) takesHomeAway() bool {
	return slices.ContainsFunc(c.leaving(), func(u *unit) bool {
		return slices.ContainsFunc(u.Ports(), func(p trial.Port) bool { return p.Number == trial.HomePort })
	})
}

// awaitsPortOf reports whether an added service that chooses its own ports gets time to open one, before others
// close theirs.
func (c *Change) awaitsPortOf(u *unit) bool {
	if u.bridge() != nil { // its program connects when it likes, so only a home page is worth the wait
		return c.trial.KeepsHome && c.trial.Standard.HasHome() && len(c.leaving()) > 0
	}
	return len(c.outgoing()) > 0 || c.terms.Strict
}

// replacePlugin gives the next version of a plugin a new supervisor, which keeps trying as at a start.
func (c *Change) replacePlugin(r *pluginChange) {
	u := c.set.newUnitOrPlaceholder(r.to)
	r.unit.setSettings(&r.from)
	c.next[slices.Index(c.next, r.unit)] = u
	c.added = append(c.added, u)
	c.reloads = slices.DeleteFunc(c.reloads, func(other *pluginChange) bool { return other == r })
	c.beginHandover()
}

// promote gives the visitors to the new services and settings.
func (c *Change) promote() error {
	if err := c.checkSharedPorts(); err != nil && !c.terms.Force {
		return err
	}
	c.promoted = true
	c.set.setUnits(c.next)
	for _, update := range c.updates {
		update.apply()
		c.set.log.Info("service settings applied", "service", update.unit.Name)
	}
	return c.set.ports.promote()
}

// checkSharedPorts refuses a plugin's new version that has kept a port which an added service wants. The table
// cannot see that, since all versions of a plugin share one hold.
func (c *Change) checkSharedPorts() error {
	for _, r := range c.reloads {
		for _, p := range r.ports() {
			claim := portClaim{p.Number, backend.Kind(p.Protocol)}
			if u := c.set.ports.wantedByOther(r.unit, claim); u != nil {
				return fmt.Errorf("services %s and %s both use port %d: %w", r.unit.Name, u.Name, p.Number, backend.ErrPortInUse)
			}
		}
	}
	return nil
}

// Abort undoes Prepare. It returns the reason, together with what has become of a plugin that was to be replaced.
func (c *Change) Abort(reason error) error {
	c.stopWatching()
	return c.abort(reason)
}

func (c *Change) abort(reason error) error {
	result := reason
	c.once.Do(func() {
		defer c.end()
		c.set.setUnits(c.prev)
		c.set.ports.end(outgoing, c.added)
		for _, u := range c.added {
			c.set.retire(u)
		}
		for _, update := range c.updates {
			if c.promoted {
				update.undo()
			}
		}
		for _, r := range c.reloads {
			err := r.refuse(reason)
			addsToReason := result == reason && errors.Is(err, reason)
			if addsToReason || errors.Is(err, ErrDown) {
				result = err
			}
		}
	})
	return result
}

// Commit completes a prepared Change. The open streams of removed and replaced services may continue until the
// drain limit expires. It returns an error only if a plugin's new version runs, but cannot be recorded.
func (c *Change) Commit() (err error) {
	c.stopWatching()
	c.once.Do(func() {
		defer c.end()
		c.set.setUnits(c.next)
		c.set.ports.end(incoming, c.leaving())
		for _, u := range c.leaving() {
			c.set.retire(u)
		}
		for _, u := range c.added {
			u.onTrial.Store(false)
		}
		for _, r := range c.reloads {
			err = errors.Join(err, r.accept())
		}
	})
	return err
}

// end lets the next Change begin.
func (c *Change) end() {
	c.set.holder.setFrozen(false)
	c.set.changeMu.Unlock()
}

func (c *Change) stopWatching() {
	if c.unwatch != nil {
		c.unwatch()
	}
}

// acceptTimeout is how long a service that has lost its ports may take to accept the streams that it got before.
const acceptTimeout = 2 * time.Second

// retire starts draining a service that gets no more visitors. A drain resets the streams that a plugin or a SAM
// program has not accepted yet, so it waits for those.
func (set *Set) retire(u *unit) {
	if u.stop == nil {
		return
	}
	isAccepting := func() bool { return set.ports.hasInTransit(u) || (u.plugin != nil && u.plugin.Stats().Waiting > 0) }
	if u.plugin != nil {
		set.retiring.Add(1)
		go func() {
			<-u.done
			set.retiring.Add(-1)
		}()
	}
	go func() {
		for deadline := time.Now().Add(acceptTimeout); isAccepting() && time.Now().Before(deadline); {
			time.Sleep(startPollInterval)
		}
		u.stop(&backend.Ending{Limit: time.Duration(set.config.DrainLimit)})
	}()
}
