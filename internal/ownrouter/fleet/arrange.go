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
	"github.com/onelease/onelease/internal/protocol/mimic"
	"github.com/onelease/onelease/raftstate/ledger"
)

// ErrLastRouter means that a drain would leave visitors without a router.
var ErrLastRouter = errors.New("no other member could take this router's place: add one, or just stop the router")

// An allotment holds a router's share of the leases in the LeaseSet.
type allotment struct {
	drained   bool
	inService bool // the router carries replies
	listed    bool // the router also has a place in the LeaseSet
	// share is the number of inbound tunnels that the router keeps. An unlisted router keeps one,
	// so that it can replace a listed router immediately.
	share          int
	inheritedShare int // the share that the previous leader assigned
	// formerShare is an earlier, larger share. Tunnels built for it may exist until formerUntil.
	formerShare   int
	formerUntil   time.Time
	offeredLeases []i2p.Lease // the leases last reported to the plan
	listedUntil   time.Time   // when all leases ever offered have expired
}

func (a *allotment) setShare(share int) {
	if share < a.share {
		a.formerShare, a.formerUntil = a.allowance(), time.Now().Add(i2p.MaxLeaseSetLife)
	}
	a.share = share
}

// allowance returns how many of a router's leases may be listed. The limit keeps a faulty router
// from attracting the other routers' visitors.
func (a *allotment) allowance() int {
	if time.Now().Before(a.formerUntil) {
		return max(a.share, a.formerShare)
	}
	return a.share
}

// arrangeLocked divides the LeaseSet among the routers, and passes their leases to the plan.
func (f *Fleet) arrangeLocked() {
	f.refuseDirectLocked()
	listed := f.selectLocked(f.inServiceLocked())
	freeSlots := f.config.Leases
	for _, r := range f.routers {
		i := slices.Index(listed, r)
		if r.listed = i >= 0; r.listed {
			r.setShare(mimic.Share(f.config.Leases, i, len(listed)))
			freeSlots -= min(len(r.listableLeases()), r.share)
		} else if r.share == 0 || r.inService {
			r.setShare(1)
		}
	}
	for _, r := range f.routers {
		leases := r.listableLeases()
		// Tunnels of a former share stay listed only until the other routers have built theirs.
		if surplus := len(leases) - r.share; surplus > 0 {
			surplus = min(surplus, max(freeSlots, 0))
			leases, freeSlots = leases[:r.share+surplus], freeSlots-surplus
		}
		r.trackListed(leases, f.config.Now())
		if !slices.Equal(leases, r.offeredLeases) {
			f.renewalUrgent = f.renewalUrgent || !r.inService
			r.offeredLeases = leases
			f.plan.Report(r, leases, func(ctx context.Context, ls *leaseplan.Signed) error { return f.publish(ctx, r, ls) })
		}
	}
}

// listableLeases returns the leases that may be listed. A new router's leases are withheld until the
// owner is connected to it; a listed router's leases stay while a new owner connects.
func (r *router) listableLeases() []i2p.Lease {
	if !r.listed || !r.ownerConnected() && len(r.offeredLeases) == 0 {
		return nil
	}
	return r.leases[:min(len(r.leases), r.allowance())]
}

// inServiceLocked returns the routers that should serve. If all routers that are not drained are
// lost, the drained routers serve instead, until one of the lost routers has tunnels again.
func (f *Fleet) inServiceLocked() (all []*router) {
	hasUndrained, hasTunnels := false, false
	for _, r := range f.routers {
		if r.drained = r.route.GetDrained() || f.config.Drained(r.name); !r.drained && r.usable() {
			hasUndrained, hasTunnels = true, hasTunnels || len(r.leases) > 0
		}
	}
	f.useDrained = !hasUndrained && len(f.routers) > 0 || f.useDrained && !hasTunnels
	for _, r := range f.routers {
		if r.inService = r.usable() && (!r.drained || f.useDrained); r.inService {
			all = append(all, r)
		}
	}
	return all
}

// selectLocked returns the routers to list. If there are more routers than leases, those already
// listed keep their place for as long as they serve.
func (f *Fleet) selectLocked(routers []*router) []*router {
	hosted := func(r *router) bool { return r.address == "" }
	if len(routers) <= f.config.Leases || f.config.ListAll && slices.ContainsFunc(routers, hosted) {
		return routers
	}
	now := f.config.Now()
	rank := func(r *router) int {
		switch {
		case r.listed && now.Before(r.servingUntil):
			return 0
		case len(r.leases) > 0:
			return 1
		}
		return 2
	}
	slices.SortStableFunc(routers, func(a, b *router) int { return rank(a) - rank(b) })
	return routers[:f.config.Leases]
}

// Drain checks that a router can be drained or returned to service, calls commit, and applies the
// result. commit must change what Config.Drained returns. Calls must not overlap.
func (f *Fleet) Drain(name string, on bool, commit func() error) error {
	if err := CheckDrain(f.Status(), name, on); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	f.update(func() {})
	if on {
		_ = f.renew() // the plan retries and logs
	}
	return nil
}

// CheckDrain returns an error if a router cannot be drained or returned to service.
func CheckDrain(s *controlpb.Status, name string, on bool) error {
	var names []string
	hasReplacement := false
	for _, r := range s.GetFrontends() {
		names = append(names, r.GetName())
		hasReplacement = hasReplacement || r.GetName() != name && r.GetServing() && !r.GetDraining()
	}
	switch {
	case !slices.Contains(names, name):
		return fmt.Errorf("%w: there are %s", ledger.ErrUnknownFrontend, strings.Join(names, ", "))
	case on && !hasReplacement:
		return ErrLastRouter
	}
	return nil
}
