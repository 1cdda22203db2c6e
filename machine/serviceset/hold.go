package serviceset

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/internal/retry"
)

// A machine that lacks its site's data holds the managed services. They can then neither create files that look like
// data, nor overwrite what is copied there, and they read that once the machine is chosen.
//
//	           the data is elsewhere, or lost
//	running <================================> held
//	             this machine is chosen
//
// A Change only installs the new versions of held plugins. A linked program's service cannot be started twice, so it
// is held only until its first start.

// A holding says why services are held. The zero value holds none.
type holding struct {
	// reason is set if other machines serve the site.
	reason string
	// command is set instead if the live copy is lost. It is fence.LiveCopy.Command.
	command string
	// isMove means that this machine still has the live copy, which a move or its group has paused.
	isMove bool
}

// A holder stops and resumes the managed services of a Set.
type holder struct {
	mu         sync.Mutex
	holding    holding
	frozen     bool                         // a Change is in progress, whose trial must see one state
	released   chan struct{}                // closed when the holding ends; nil without one
	releasedAt time.Time                    // when the last holding has ended
	running    map[*unit]context.CancelFunc // the plugins that are not held
}

// hold begins to stop the managed plugins, unless a Change is in progress.
func (h *holder) hold(why holding) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.frozen {
		return
	}

	h.holding = why
	if h.released == nil {
		h.released = make(chan struct{})
	}
	for u, stop := range h.running {
		if u.isManaged() {
			stop()
		}
	}
}

// release lets the services start, unless a Change is in progress.
func (h *holder) release() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.frozen || h.released == nil {
		return
	}
	close(h.released)
	h.released = nil
	h.releasedAt = time.Now()
	h.holding = holding{}
}

func (h *holder) current() holding {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.holding
}

// hasStopped reports whether the managed plugins are held, and have exited.
func (h *holder) hasStopped() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for u := range h.running {
		if u.isManaged() {
			return false
		}
	}
	return h.released != nil
}

// hasStoppedManaged is like holder.hasStopped, but also counts the processes that have outlived an earlier Onelease.
func (set *Set) hasStoppedManaged() bool {
	hasOrphans := func(u *unit) bool { return u.store().HasOrphans() }
	return set.holder.hasStopped() && !slices.ContainsFunc(set.managed(), hasOrphans)
}

func (h *holder) setFrozen(frozen bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.frozen = frozen
}

func (h *holder) isFrozen() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.frozen
}

// enter records that u runs, and that stop ends it, unless that is nil. If u is held, enter returns a channel instead,
// which is closed when that ends.
func (h *holder) enter(u *unit, stop context.CancelFunc) (released <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.released != nil && u.isManaged() {
		return h.released
	}

	u.startedAt.Store(new(time.Now()))
	if h.running == nil {
		h.running = map[*unit]context.CancelFunc{}
	}
	if stop != nil {
		h.running[u] = stop
	}
	return nil
}

func (h *holder) leave(u *unit) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.running, u)
	u.startedAt.Store(nil)
}

// awaitRelease waits while u is held, and reports whether it may run. stop is as for holder.enter.
func (u *unit) awaitRelease(ctx context.Context, stop context.CancelFunc) bool {
	for {
		released := u.set.holder.enter(u, stop)
		if released == nil {
			return true
		}
		_ = os.MkdirAll(u.store().Data(), 0o700) // for the operator's copy; a start reports the error
		select {
		case <-released:
		case <-ctx.Done():
			return false
		}
	}
}

// servePlugin runs a plugin whenever it is not held. Once it has been held, no failure of it stops the site.
func (u *unit) servePlugin(ctx context.Context, node backend.Node) error {
	wasHeld := u.isHeld()
	if wasHeld { // otherwise its supervisor does this
		u.set.awaitOrphans(ctx, u.Name)
	}

	for {
		err := u.serveUntilHeld(ctx, node)
		switch {
		case err == errHeld:
			wasHeld = true
			continue
		case err == nil, !wasHeld, ctx.Err() != nil:
			return err
		}

		u.set.noteStartError(u, err)
		if !retry.Sleep(ctx, startRetryInterval) {
			return nil
		}
		u.startErr.Store(nil)
	}
}

var errHeld = errors.New("the plugin is held")

func (u *unit) serveUntilHeld(ctx context.Context, node backend.Node) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	if u.isHeld() { // a trial after the holding judges only the next start
		stats := u.plugin.Stats()
		u.obsoleteRestarts.Store(stats.Restarts)
		u.obsoleteRefusal.Store(stats.Refusals)
	}
	if !u.awaitRelease(ctx, stop) {
		return nil
	}
	defer u.set.holder.leave(u)

	err := u.impl.Serve(running, node)
	if running.Err() != nil && ctx.Err() == nil {
		return errHeld
	}
	return err
}

// holding returns why u is held, or is being stopped for that.
func (u *unit) holding() holding {
	if !u.isManaged() {
		return holding{}
	}
	return u.set.holder.current()
}

func (u *unit) isHeld() bool { return u.holding() != holding{} }

var errResuming = healthcheck.Pause{Step: healthcheck.Restart, Text: "starting, since this machine is to serve"}

// isResuming reports whether a plugin that was held is on its first start since. That is no failure.
func (u *unit) isResuming() bool {
	if u.plugin == nil || !u.isManaged() || u.isHeld() || u.startErr.Load() != nil {
		return false
	}

	releasedAt := u.set.holder.lastRelease()
	if time.Since(releasedAt) >= resumeTimeout {
		return false
	}

	stats := u.plugin.Stats()
	isRunning := func(i plugin.InstanceStats) bool { return i.State == plugin.Running }
	return stats.LastExit.At.Before(releasedAt) && !slices.ContainsFunc(stats.Instances, isRunning)
}

func (h *holder) lastRelease() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.releasedAt
}

// resumptionRestarts is how many restarts show that a plugin does not start. They take two seconds or more.
const resumptionRestarts = 4

// resumptionErr returns why a plugin keeps failing just after it was released, or nil.
func (u *unit) resumptionErr() error {
	if u.plugin == nil || u.isHeld() || u.hasProcess() || time.Since(u.set.holder.lastRelease()) >= resumeTimeout {
		return nil
	}
	if err := u.startErr.Load(); err != nil {
		return *err
	}

	stats := u.plugin.Stats()
	if stats.Restarts-u.obsoleteRestarts.Load() < resumptionRestarts {
		return nil
	}
	return exitError(stats.LastExit)
}

// wouldHold reports whether a Change would only install s.
func (set *Set) wouldHold(s Service) bool {
	return s.isManaged() && set.holder.current() != holding{}
}

// awaitedData returns what the operator must do for a service whose live copy is lost, or nil.
func (u *unit) awaitedData() error {
	command := u.holding().command
	data := u.store().Data()
	switch {
	case command == "":
		return nil
	case u.set.linked:
		return fmt.Errorf("%w: stop the program, put the data in %s, start it, and run %q", fence.ErrDataAwaited, data, command)
	}
	paths := u.inventory().Places()
	return fmt.Errorf("%w: run onelease plugin restore; or put it in %s, and run %q", fence.ErrDataAwaited, strings.Join(paths, " and "), command)
}

var errMoveUndecided = errors.New("a move or a takeover has paused the site, and no leader has said where it continues: see onelease status, and try again")

// checkHeld refuses to change a plugin that no machine could try, as while its data is lost.
func (c *Change) checkHeld() error {
	for _, u := range append(c.outgoing(), c.added...) {
		if u.holding().isMove && !c.terms.Force {
			return fmt.Errorf("service %s: %w", u.Name, errMoveUndecided)
		}
		if err := u.awaitedData(); err != nil && !c.terms.Force {
			return fmt.Errorf("service %s: %w", u.Name, err)
		}
	}
	return nil
}

// installHeld replaces the plugins that are held before or after their change, since no process can offer a new
// version. The machine with the data judges the pages.
func (c *Change) installHeld() {
	if c.set.holder.current() == (holding{}) {
		return
	}
	for _, r := range slices.Clone(c.reloads) {
		if r.unit.isManaged() || !r.to.UnmanagedData {
			c.replacePlugin(r)
		}
	}
	c.trial.Lenient = c.trial.Lenient || slices.ContainsFunc(c.added, (*unit).isHeld)
}
