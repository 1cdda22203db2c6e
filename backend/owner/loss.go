package owner

import (
	"github.com/onelease/onelease/cluster/controlpb"
)

// The leader reports each loss of a router with the LeaseSet that reflects it; see package fleet. The owner
// adds the losses that the leader cannot report.

// takeLossLocked reports whether orders are the first to reflect a router's loss. isNew means that they have
// a new LeaseSet. The caller also holds applyMu.
func (o *Owner) takeLossLocked(orders *controlpb.OwnerOrders, isNew bool) bool {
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
