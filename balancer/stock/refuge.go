package stock

import (
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A standby router (refuge) serves no visitors until a router is lost. Then the published LeaseSet
// lists only the standby router:
//
//	serving routers listed --one is lost--> standby router listed --RefugeTime--> serving routers listed
//	                                         \--another is lost--/ (RefugeTime restarts)
//
// The standby router uses a different key, that of the next epoch. If no session ping reaches a
// visitor of the lost router, the visitor keeps using its dead session until it looks up the
// Destination in the netDB. The visitor's router selects the session by the LeaseSet's key, so with
// the old key it would keep using the dead session even after the lookup. With a different key it
// begins a new session. Visitors of the other routers do not look up the Destination, and so notice
// nothing. The standby router keeps the visitors that it has taken over, because its per-router
// LeaseSets always contain its own key.
//
// A leader that takes over while the standby router is listed lists the serving routers again,
// since the loss is not recorded in the replicated state. If a router is lost together with the
// leader, the new leader handles it like any other loss.

// isReadyRefuge reports whether this is a standby router that can accept visitors.
func (f *frontend) isReadyRefuge() bool { return f.refuge && f.up && len(f.leases) > 0 }

// epoch returns the key epoch of the router's per-router LeaseSets.
func (f *frontend) epoch(issued ledger.Destination) uint64 {
	if f.refuge {
		return issued.Epoch + 1
	}
	return issued.Epoch
}

// openRefugeLocked lists the standby router, if any, after a loss. Before the first published
// LeaseSet there are no visitors, and a lost session only means that a router is still starting.
func (p *Planner) openRefugeLocked(now time.Time) {
	if p.mergedAt.IsZero() {
		return
	}
	p.refugeUntil = now.Add(p.policy.RefugeTime)
	if p.refugeOpenLocked(now) {
		p.log.Info("standby router listed", "until", p.refugeUntil)
	}
}

// refugeOpenLocked reports whether the standby router is to be listed: for a time after a loss, or
// while no serving router has tunnels. It is never listed if a serving router is also a publisher:
// that router sends the published LeaseSet to its visitors, and a different key would cut them off
// from their sessions.
func (p *Planner) refugeOpenLocked(now time.Time) bool {
	if p.policy.Rotation != RotateNever || p.countLocked((*frontend).isReadyRefuge) == 0 {
		return false
	}
	if p.countLocked(func(f *frontend) bool { return f.publisher && f.hasVisitors() }) > 0 {
		return false
	}
	return now.Before(p.refugeUntil) || p.countLocked(func(f *frontend) bool { return f.isMember() && f.up && len(f.leases) > 0 }) == 0
}

// mergedEpochLocked returns the key epoch of the published LeaseSet.
func (p *Planner) mergedEpochLocked(now time.Time, issued ledger.Destination) uint64 {
	if p.refugeOpenLocked(now) {
		return issued.Epoch + 1
	}
	return issued.Epoch
}

// effectivePolicyLocked returns the effective policy. A standby router shortens the lifetime of
// per-router LeaseSets.
func (p *Planner) effectivePolicyLocked() Policy {
	policy := p.policy
	if p.countLocked(func(f *frontend) bool { return f.refuge }) > 0 {
		policy.OwnLife = min(policy.OwnLife, policy.RefugeOwnLife)
	}
	return policy
}

// CheckRefuge refuses a standby router if the policy rotates keys. A standby router uses the key of
// the next epoch, and a rotation would give the same key to the serving routers.
func (p *Planner) CheckRefuge(hello *controlpb.Hello) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if hello.GetRefuge() && p.policy.Rotation != RotateNever {
		return status.Errorf(codes.FailedPrecondition, "frontend %.80q is a refuge, and the policy Rotation is %q: a refuge needs %q", hello.GetName(), p.policy.Rotation, RotateNever)
	}
	return nil
}
