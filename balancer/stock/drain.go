package stock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Errors returned by Drain, besides those of package ledger.
var (
	// ErrNotMember means that the frontend's router only publishes, or is a standby router. New
	// visitors do not use such a router, and no other router could take over a standby router's
	// visitors.
	ErrNotMember = errors.New("frontend is not a member and needs no drain: stop it directly, or if it is a publisher, once another publishes")
	// ErrLastMember means that no other router could serve new visitors.
	ErrLastMember = errors.New("no other router could serve new visitors")
)

// Drain takes a serving router out of service, or returns it to service. Within Timing.PublishGap
// the router leaves the published LeaseSet, so that new visitors use others. Its per-router
// LeaseSet is still renewed for current visitors. After Timing.DrainLimit its frontend closes the
// session until the drain is undone. Drain is idempotent.
func (p *Planner) Drain(ctx context.Context, name string, on bool) error {
	roles, err := p.rolesAfter(name, on)
	if err != nil {
		return err
	}
	if p.cfg.Drained(name) == on {
		return nil
	}

	if _, err := p.issuer.Apply(ctx, ledger.PutFrontend(name, p.hash, roles)); err != nil {
		return err
	}
	p.log.Info("drain state changed", "frontend", name, "draining", on)
	p.setDrain(name, on)
	return nil
}

// rolesAfter validates a Drain request, and returns the roles to commit for the frontend.
func (p *Planner) rolesAfter(name string, on bool) (ledger.Roles, error) {
	var none ledger.Roles
	if !p.cfg.Store.Leader().Self {
		return none, ledger.ErrNotLeader
	}
	known, ok := p.cfg.Store.State().Frontends[name]
	if !ok || known.Destination != p.hash {
		return none, fmt.Errorf("%w: there are %s", ledger.ErrUnknownFrontend, p.knownNames())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.frontends[name]
	switch {
	case on == (known.Roles == none):
		return known.Roles, nil
	case !on && f != nil:
		return ledger.Roles{Member: f.member, Publisher: f.publisher}, nil
	case !on: // the frontend will report its role
		return ledger.Roles{Member: true}, nil
	case !known.Roles.Member:
		return none, ErrNotMember
	case p.countLocked(func(o *frontend) bool { return o != f && o.canBeListed() && len(o.leases) > 0 }) == 0:
		return none, ErrLastMember
	}
	return none, nil
}

// knownNames lists the frontends' names for an error message.
func (p *Planner) knownNames() string {
	var names []string
	for name, f := range p.cfg.Store.State().Frontends {
		if f.Destination == p.hash {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return "none yet"
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// setDrain applies a committed drain or undrain. It renews all per-router LeaseSets, the drained
// router's first, because visitors move only for a newer LeaseSet.
func (p *Planner) setDrain(name string, on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.frontends[name]
	if f == nil {
		return
	}
	f.drainUntil = time.Time{}
	if on {
		f.drainUntil = p.cfg.Now().Add(p.policy.DrainLimit)
	}
	p.sendDrainLocked(f)
	p.renewAllLocked()
	p.cfg.Wake()
}

// resumeDrainLocked restores the drain of a frontend that has just attached. When a frontend first
// attaches to this leader, it supplies the deadline that the previous leader set.
func (p *Planner) resumeDrainLocked(f *frontend, firstAttach, drained bool, untilMs int64) {
	limit := p.cfg.Now().Add(p.policy.DrainLimit)
	switch {
	case !drained:
		f.drainUntil = time.Time{}
	case untilMs != 0 && firstAttach:
		f.drainUntil = earlier(p.issuer.Local(time.UnixMilli(untilMs), p.cfg.Now()), limit)
	case !f.isDraining():
		f.drainUntil = limit
	}
	if drained || untilMs != 0 {
		p.sendDrainLocked(f)
	}
}

func (p *Planner) sendDrainLocked(f *frontend) {
	f.sendLocked(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Drain{
		Drain: &controlpb.Drain{Draining: f.isDraining(), UntilMs: p.drainUntilMsLocked(f)},
	}})
}

// drainUntilMsLocked returns drainUntil in the control protocol's form.
func (p *Planner) drainUntilMsLocked(f *frontend) int64 {
	if !f.isDraining() {
		return 0
	}
	return p.issuer.Date(f.drainUntil).UnixMilli()
}

// listFilterLocked returns a filter for the routers whose leases are to be published. The filter
// selects the standby router while refugeOpenLocked is true. Otherwise it selects the serving
// routers that are not drained, and includes drained routers only if no other serving router has
// leases.
func (p *Planner) listFilterLocked(now time.Time) func(*frontend) bool {
	if p.refugeOpenLocked(now) {
		return (*frontend).isReadyRefuge
	}
	if p.countLocked(func(f *frontend) bool { return f.canBeListed() && len(f.leases) > 0 }) > 0 {
		return (*frontend).canBeListed
	}
	return func(f *frontend) bool { return f.isMember() && f.up }
}

// listsRemovedLocked reports whether listed has tunnels that are no longer to be published.
func (p *Planner) listsRemovedLocked(now time.Time, listed map[tunnelKey]bool) bool {
	isListed := p.listFilterLocked(now)
	for _, f := range p.frontends {
		if !isListed(f) && anyListed(f.leases, listed) {
			return true
		}
	}
	return false
}

// drainingFirstLocked returns all names, with the drained routers first.
func (p *Planner) drainingFirstLocked() []string {
	var draining, others []string
	for _, name := range p.namesLocked() {
		if p.frontends[name].isDraining() {
			draining = append(draining, name)
		} else {
			others = append(others, name)
		}
	}
	return append(draining, others...)
}

// drainDelay is how long a drained router's LeaseSet is held back after the newer LeaseSets of the
// other routers are sent. A session ping may be moving a visitor with another router's previous
// LeaseSet. The delay lets that visitor receive that router's new LeaseSet first, so that a reply
// from the drained router cannot pull the visitor back to an unknown session.
const drainDelay = 5 * time.Second

// canDelay reports whether the next per-router LeaseSet can wait for drainDelay. It cannot if the
// router has no LeaseSet, or has requested one.
func (f *frontend) canDelay() bool {
	return f.isDraining() && f.perRouter != nil && f.requestedAt.IsZero()
}

// sendDelayed sends the LeaseSets whose delay has passed.
func (p *Planner) sendDelayed(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.frontends {
		if !f.delayedUntil.IsZero() && !f.delayedUntil.After(now) {
			f.installLocked(f.perRouter, f.perRouterAt)
		}
	}
}

// renewListedLocked is like renewAllLocked, but skips the drained routers.
func (p *Planner) renewListedLocked() {
	for _, f := range p.frontends {
		f.needsRenewal = f.needsRenewal || !f.isDraining()
	}
}

// perRouterRefreshLocked returns how often the per-router LeaseSet is renewed.
func (p *Planner) perRouterRefreshLocked(f *frontend, members int) time.Duration {
	if f.isDraining() || f.publisher { // a publisher has a per-router LeaseSet only after Retire
		return p.effectivePolicyLocked().drainRefresh(members)
	}
	return p.policy.perRouterRefresh(members)
}
