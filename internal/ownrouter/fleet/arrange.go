package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/leaseplan"
	"github.com/onelease/onelease/raftstate/ledger"
)

// ErrLastRouter means that a drain would leave visitors without a router.
var ErrLastRouter = errors.New("no other member could take this router's place: add one, or just stop the router")

// arrangeLocked decides which routers serve, advances the pool, and passes its leases to the plan.
func (f *Fleet) arrangeLocked() {
	f.refuseDirectLocked()
	p, now := &f.pool, f.config.Now()
	for _, r := range f.routers {
		if r.usable() {
			r.ready, r.reached = r.ready || r.up(), r.reached || r.ownerConnected()
			continue
		}
		// A new leader cannot know whether a router that is down had leases.
		unknown := !r.heard && !r.drained && time.Since(f.startTime) < inheritedGrace
		r.displaced = r.displaced || unknown || slices.ContainsFunc(r.offeredLeases, func(l i2p.Lease) bool { return l.End.After(now) })
		r.ready, r.reached, r.tunnels = false, false, nil
	}
	f.updateStallsLocked()
	inService := f.inServiceLocked()
	quantity := f.config.Leases
	if f.config.ListAll && slices.ContainsFunc(inService, func(r *router) bool { return r.address == "" }) {
		quantity = min(max(quantity, len(inService)), i2p.MaxLeases)
	}
	p.lanes = append(p.lanes[:min(len(p.lanes), quantity)], make([]lane, max(quantity-len(p.lanes), 0))...)
	p.homes = slices.DeleteFunc(inService, func(r *router) bool { return !r.ready })
	for _, r := range f.routers {
		if (r.route.GetUnlisted() || r.stalled) && !r.inService {
			f.unlistLocked(r, now)
		}
	}
	for _, r := range p.homes {
		if r.displaced {
			r.displaced, p.spreadUntil = false, now.Add(spreadTime)
		}
	}
	f.advanceLocked(now)
	for _, r := range f.routers {
		f.offerLocked(r, now)
	}
}

// offerLocked reports a router's listed leases to the plan, if they have changed. A router in
// service may publish even while it has none.
func (f *Fleet) offerLocked(r *router, now time.Time) {
	leases := f.pool.leases(r)
	publishes := len(leases) > 0 || (r.inService && r.ready)
	r.trackListed(leases, now)
	if slices.Equal(leases, r.offeredLeases) && publishes == r.publishes {
		return
	}
	var publish leaseplan.PublishFunc
	r.offeredLeases, r.publishes = leases, publishes
	if publishes {
		publish = func(ctx context.Context, ls *leaseplan.Signed) error { return f.publish(ctx, r, ls) }
	}
	f.plan.Report(r, leases, publish)
}

// inServiceLocked returns the routers that should serve. If all routers that are not drained are
// lost, the drained routers serve instead, until one of the lost routers has tunnels again.
func (f *Fleet) inServiceLocked() (all []*router) {
	hasUndrained, hasTunnels := false, false
	for _, r := range f.routers {
		r.drained = r.route.GetDrained() || f.config.Drained(r.name)
		if !r.drained && r.usable() && !r.stalled {
			hasUndrained, hasTunnels = true, hasTunnels || len(r.leases) > 0
		}
	}
	f.useDrained = (!hasUndrained && len(f.routers) > 0) || (f.useDrained && !hasTunnels)
	for _, r := range f.routers {
		r.inService = r.usable() && !r.stalled && (!r.drained || f.useDrained)
		if r.inService {
			all = append(all, r)
		}
	}
	return all
}

// Drain checks that a router can be drained or returned to service, calls commit, and applies the
// result. A drained router gets no new leases, but keeps those that it has until they expire. commit
// must change what Config.Drained returns. Calls must not overlap.
func (f *Fleet) Drain(name string, on bool, commit func() error) error {
	if err := CheckDrain(f.Status(), name, on); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	f.update(func() {})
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
		hasReplacement = hasReplacement || (r.GetName() != name && r.GetServing() && !r.GetDraining())
	}
	switch {
	case !slices.Contains(names, name):
		return fmt.Errorf("%w: there are %s", ledger.ErrUnknownFrontend, strings.Join(names, ", "))
	case on && !hasReplacement:
		return ErrLastRouter
	}
	return nil
}
