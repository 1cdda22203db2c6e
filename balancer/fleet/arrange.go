package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/raftstate/ledger"
)

// ErrLastRouter means that a drain would leave visitors without a router.
var ErrLastRouter = errors.New("no other member could take this router's place: add one, or just stop the router")

// arrangeLocked decides which routers serve, advances the pool, and passes its leases to the plan.
func (f *Fleet) arrangeLocked() {
	now := f.config.Now()
	f.refuseDirectLocked()
	for _, r := range f.routers {
		f.updateContactLocked(r, now)
	}
	f.assignDutiesLocked()

	f.pool.homes = slices.DeleteFunc(slices.Clone(f.routers), func(r *router) bool { return !r.inService() || !r.ready() })

	for _, r := range f.routers {
		if r.mustUnlist() {
			f.unlistLocked(r, now)
		}
	}
	f.welcomeBackLocked(now)

	f.advanceLocked(now)
	for _, r := range f.routers {
		f.offerLocked(r, now)
		f.plan.ReportSpares(r, r.workingSpares())
	}
}

// mustUnlist reports whether a router loses its leases before they expire, although they may work.
func (r *router) mustUnlist() bool {
	drainedFast := r.route.GetUnlisted() && !r.inService()
	return drainedFast || r.duty == dutyStalled
}

// workingSpares returns the spare tunnels through which a visitor can reach the owner.
func (r *router) workingSpares() (spares []i2p.Lease) {
	if !r.up() || !r.ownerConnected() {
		return nil
	}

	for _, t := range r.tunnels {
		if t.Order == 0 {
			spares = append(spares, t.Lease)
		}
	}
	return spares
}

// offerLocked reports a router's listed leases to the plan, if they have changed. A home router may
// publish even while it has none.
func (f *Fleet) offerLocked(r *router, now time.Time) {
	leases := f.pool.leases(r)
	isHome := r.inService() && r.ready()
	publishes := isHome || len(leases) > 0
	r.trackListed(leases, now)
	r.trackHeld(leases, now)

	if slices.Equal(leases, r.offeredLeases) && publishes == r.publishes {
		return
	}

	r.offeredLeases = leases
	r.publishes = publishes

	var publish leaseplan.PublishFunc
	if publishes {
		publish = func(ctx context.Context, ls *leaseplan.Signed) error { return f.publish(ctx, r, ls) }
	}
	f.plan.Report(r, leases, publish)
}

// Drain checks that a router can be drained or returned to service, calls commit, and applies the
// result. A drained router gets no new leases, but keeps those that it has until they expire. commit
// must change what Config.Drained returns. Calls must not overlap.
func (f *Fleet) Drain(name string, on bool, commit func() error) error {
	if err := f.checkDrain(name, on); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	f.update(func() {})
	return nil
}

// checkDrain is like CheckDrain, but also accepts a router that this Fleet has not met, such as that of the previous
// leader's machine. Such a router has no visitors, so its replacement need not serve yet.
func (f *Fleet) checkDrain(name string, on bool) error {
	status := f.Status()
	err := CheckDrain(status, name, on)
	isAbsent := errors.Is(err, ledger.ErrUnknownFrontend) && (f.config.Enrolled(name) || f.config.Drained(name))
	if !isAbsent {
		return err
	}

	isUndrained := func(r *controlpb.FrontendStatus) bool { return !r.GetDraining() }
	if on && !slices.ContainsFunc(status.GetFrontends(), isUndrained) {
		return ErrLastRouter
	}
	return nil
}

// Unlist removes a drained router's leases from the LeaseSet now, instead of letting them expire.
// The netDB shows that.
func (f *Fleet) Unlist(name string) {
	f.update(func() {
		if i, known := f.searchLocked(name); known {
			f.unlistLocked(f.routers[i], f.config.Now())
		}
	})
	_ = f.renew() // the plan retries and logs
}

// CheckDrain returns an error if a router cannot be drained or returned to service.
func CheckDrain(s *controlpb.Status, name string, on bool) error {
	var names []string
	hasReplacement := false
	for _, r := range s.GetFrontends() {
		names = append(names, r.GetName())
		if r.GetName() != name && r.GetServing() && !r.GetDraining() {
			hasReplacement = true
		}
	}

	switch {
	case !slices.Contains(names, name):
		return fmt.Errorf("%w: there are %s", ledger.ErrUnknownFrontend, strings.Join(names, ", "))
	case on && !hasReplacement:
		return ErrLastRouter
	}
	return nil
}
