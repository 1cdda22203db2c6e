package serviceset

import (
	"context"
	"errors"
	"fmt"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/userfile"
)

// A pluginChange gives a running plugin a new program or new settings. The plugin's supervisor starts the process,
// offers it as a candidate, and then waits for the Change's verdict.
type pluginChange struct {
	unit     *unit
	from, to Service
	method   reloadMethod // nil to keep the running version
	// These describe the unit before launch.
	hadProcess, wasRolledBack bool

	cancel    context.CancelCauseFunc // nil before launch
	offers    chan trial.Candidate
	candidate *trial.Candidate // nil until it is offered, and if the supervisor has nothing to change
	verdict   chan error
	done      chan struct{} // closed when the supervisor has replied with err
	err       error
}

// A reloadMethod is a method of a supervisor that replaces its plugin with that of a Config.
type reloadMethod func(*plugin.Supervisor, context.Context, plugin.Config) error

func newPluginChange(u *unit, to Service, method reloadMethod) *pluginChange {
	return &pluginChange{
		unit:    u,
		from:    u.snapshot(),
		to:      to,
		method:  method,
		offers:  make(chan trial.Candidate, 1),
		verdict: make(chan error, 1),
		done:    make(chan struct{}),
	}
}

// launch asks the supervisor for the new version. The request lasts until the verdict.
func (r *pluginChange) launch() {
	var ctx context.Context
	ctx, r.cancel = context.WithCancelCause(context.Background())
	r.hadProcess = r.unit.hasProcess()
	r.wasRolledBack = r.unit.rolledBack() != ""
	r.unit.obsoleteRefusal.Store(0)
	r.unit.change.Store(r)
	r.unit.setSettings(&r.to)
	go func() {
		defer close(r.done)
		if r.method == nil {
			r.err = r.unit.plugin.Restart(ctx)
		} else {
			r.err = r.unit.reloadBy(ctx, r.method)
		}
	}()
}

// await waits until the new version is a candidate, or the supervisor has replied without one.
func (r *pluginChange) await(ctx context.Context) error {
	select {
	case c := <-r.offers:
		r.candidate = &c
		return nil
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// judge implements trial.Judge for the supervisor.
func (r *pluginChange) judge(ctx context.Context, c trial.Candidate) error {
	r.offers <- c
	select {
	case err := <-r.verdict:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ports returns those of the new version.
func (r *pluginChange) ports() []trial.Port {
	if r.candidate != nil {
		return r.candidate.Ports()
	}
	return r.unit.Ports()
}

// accept lets the old version drain.
func (r *pluginChange) accept() error {
	defer r.cancel(nil)
	r.verdict <- nil
	<-r.done
	return r.err
}

// refuse returns to the old version, and returns the supervisor's reply.
func (r *pluginChange) refuse(reason error) error {
	if r.cancel == nil {
		return nil
	}
	r.verdict <- reason
	r.cancel(reason)
	<-r.done
	r.unit.setSettings(&r.from)
	if r.unit.isAsConfigured() && !r.wasRolledBack {
		r.unit.obsoleteRefusal.Store(r.unit.plugin.Stats().Refusals)
	}
	if r.hadProcess && r.err != nil && !r.unit.hasProcess() {
		return userfile.Mark(fmt.Errorf("service %s: %w", r.unit.Name, r.err), ErrDown)
	}
	return r.err
}

// ErrDown matches the result of an Abort after which a plugin's old version does not run again.
var ErrDown = errors.New("the old version is not running")

// isAsConfigured reports whether the program and the settings that u names are those that it runs with.
func (u *unit) isAsConfigured() bool {
	configured, err := u.fingerprint(new(u.snapshot()))
	u.mu.Lock()
	defer u.mu.Unlock()
	return err == nil && configured == u.activeFingerprint
}

// rolledBack returns why a plugin does not run the version that it names, or "". A refusal is obsolete if the
// configuration has returned with it, as when another service was the cause.
func (u *unit) rolledBack() string {
	if u.plugin == nil {
		return ""
	}
	stats := u.plugin.Stats()
	if stats.Refusals == u.obsoleteRefusal.Load() {
		return ""
	}
	return stats.RolledBack
}
