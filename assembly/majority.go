package assembly

import (
	"cmp"
	"context"
	"errors"
	"syscall"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/assembly/caretaker"
	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/backend/owner"
	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
)

// serveWithoutLeader runs Spec.Caretaker, if there is one, until the owner has a leader or the ownership ends.
func (c *candidate) serveWithoutLeader(owning *part, o ownership.Ownership, current *owner.Owner) {
	if c.site.spec.Caretaker == nil || c.hasLeader() {
		return
	}

	outage, cancel := context.WithCancelCause(owning.ctx)
	go func() {
		c.client.Await(outage, func(s ownership.Status) bool { return s.Leader != "" })
		cancel(caretaker.ErrLeader)
	}()
	c.site.spec.Caretaker.Run(outage, caretaker.Tenure{
		Generation: o.Generation,
		Number:     o.Number,
		Owner:      current,
		Identity:   c.identity(o.Fence()),
		LeaseSet:   current.LeaseSet(),
	})
}

// mayBeReplaced implements dispatch.Config.InDoubt and ratchet.Config.InDoubt.
func (c *candidate) mayBeReplaced() bool {
	return c.client.InDoubt() && !c.site.spec.Caretaker.ServesAlone()
}

// isOwnerSilent reports whether this backend has lost an owner that may still run. It has lost none if it has started since,
// and a machine that refuses the connection runs none.
func (c *candidate) isOwnerSilent() bool {
	err := c.detachedErr()
	isUnknown := errors.Is(err, dispatch.ErrDetached) || errors.Is(err, errNoOwnerAddress)
	return err != nil && !isUnknown && !errors.Is(err, syscall.ECONNREFUSED)
}

// withPlan returns the last leader's status, which may be nil, with the routers and the LeaseSet of a Caretaker.
func withPlan(last, plan *controlpb.Status, owner string) *controlpb.Status {
	s := proto.CloneOf(cmp.Or(last, plan))
	s.Owner = owner
	ctlwire.SetOutage(s, plan.GetCause(), plan.GetUnreachable())
	s.Unpublished = plan.GetUnpublished()
	s.Merged = plan.GetMerged()
	s.Publication = plan.GetPublication()
	s.NetDb = plan.GetNetDb()
	s.Frontends = plan.GetFrontends()
	return s
}
