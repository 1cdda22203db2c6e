package owner

import (
	"slices"

	"github.com/onelease/onelease/balancer/controlpb"
)

// The leader reports each loss of a router with the LeaseSet that reflects it; see package fleet. The owner
// adds the losses that the leader cannot report.

// takeLossLocked reports whether orders are the first to reflect a router's loss. isNew means that they have
// a new LeaseSet. The caller also holds applyMu, and has not applied the routes yet.
func (o *Owner) takeLossLocked(orders *controlpb.OwnerOrders, isNew bool) bool {
	leaderReportsLosses := orders.LastLoss != nil
	if !leaderReportsLosses && slices.ContainsFunc(orders.GetRoutes(), o.wasAwaitedInVainLocked) {
		o.awaitsLeaseSet = true
	}

	isReported := orders.GetLastLoss() != 0 && orders.GetLastLoss() != o.lastLoss
	if isReported {
		o.lastLoss = orders.GetLastLoss()
	}

	isAwaited := o.awaitsLeaseSet && isNew
	if isAwaited {
		o.awaitsLeaseSet = false
	}
	return isReported || isAwaited
}

// wasAwaitedInVainLocked reports whether the leader has just stopped waiting for a router that is still down.
func (o *Owner) wasAwaitedInVainLocked(m *controlpb.OwnerOrders_Route) bool {
	r := o.routes[m.GetName()]
	return r != nil && !r.awaitedUntil.IsZero() && m.GetAwaitedMs() <= 0 && r.link.Load() == nil
}

// announceLoss sends the installed LeaseSet to the visitors that may hold a lost lease. A route that is about to
// be closed does that too, and knows which of them to notify first.
func (o *Owner) announceLoss() {
	o.mu.Lock()
	isClosing := o.pendingLosses > 0
	o.mu.Unlock()

	if !isClosing {
		o.config.Endpoint.AnnounceLoss()
	}
}
