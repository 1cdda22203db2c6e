package serviceset

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/retry"
)

// A machine of a cluster also votes and routes, so it must outlive its services.

// A FailurePolicy says what becomes of a Set whose service cannot start.
type FailurePolicy int

const (
	// Stop makes New or Serve return the error.
	Stop FailurePolicy = iota
	// RetryStarts reports the service as unhealthy, and starts it again.
	RetryStarts
	// RetryAll also does that instead of an error of New, such as for a missing program or directory.
	RetryAll
)

const startRetryInterval = 5 * time.Second

// serveUnit runs a service. A plugin's supervisor restarts it by itself.
func (set *Set) serveUnit(ctx context.Context, u *unit, node backend.Node) error {
	if u.plugin != nil {
		return u.servePlugin(ctx, node)
	}
	if set.linked {
		if !u.awaitRelease(ctx, nil) {
			return nil
		}
		return u.serveLinked(ctx, node)
	}
	for {
		err := u.serveBuiltin(ctx, node)
		retries := set.config.OnFailure != Stop
		if err == nil || ctx.Err() != nil || !retries {
			return err
		}
		set.noteStartError(u, err)
		if !retry.Sleep(ctx, startRetryInterval) {
			return nil
		}
		u.startErr.Store(nil)
	}
}

func (set *Set) noteStartError(u *unit, err error) {
	err = fmt.Errorf("cannot start: %w", err)
	u.startErr.Store(&err)
	if err.Error() != u.loggedStartErr {
		u.loggedStartErr = err.Error()
		set.log.Error("service failed; retrying", "service", u.Name, "err", err)
	}
}

// newUnitOrPlaceholder returns a unit that keeps trying to start.
func (set *Set) newUnitOrPlaceholder(s Service) *unit {
	u, err := set.newUnit(s, false)
	if err != nil {
		return set.newPlaceholder(s, err)
	}
	return u
}

// newPlaceholder returns a unit that stands for a service that cannot be prepared, until it can.
func (set *Set) newPlaceholder(s Service, err error) *unit {
	u := &unit{Service: s, set: set, placeholder: true}
	set.noteStartError(u, err)
	u.impl = backend.ServiceFunc(func(ctx context.Context, _ backend.Node) error {
		for retry.Sleep(ctx, startRetryInterval) {
			if err := set.replacePlaceholder(ctx, u); err != nil {
				set.noteStartError(u, err)
			}
		}
		return nil
	})
	return u
}

// replacePlaceholder starts the service that u stands for, as a reload would.
func (set *Set) replacePlaceholder(ctx context.Context, u *unit) error {
	next, err := set.newUnit(u.Service, true)
	if err != nil {
		return err
	}
	if !set.changeMu.TryLock() { // a reload replaces u too
		return nil
	}

	c := set.newChange(Terms{})
	at := slices.Index(c.next, u)
	if at < 0 {
		return c.Abort(nil)
	}
	c.next[at] = next
	c.added = []*unit{next}
	if err := checkPorts(c.next); err != nil {
		return c.Abort(err)
	}
	return c.run(ctx)
}
