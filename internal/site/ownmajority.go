package site

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/ownrouter/owner"
	"github.com/onelease/onelease/internal/site/caretaker"
)

// serveWithoutLeader runs Spec.Caretaker, if there is one, until the owner has a leader or ctx is canceled.
func (c *candidate) serveWithoutLeader(ctx context.Context, o ownership.Ownership, own *owner.Owner) {
	if c.site.spec.Caretaker == nil || c.hasLeader() {
		return
	}

	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		c.client.Await(ctx, func(s ownership.Status) bool { return s.Leader != "" })
		cancel(caretaker.ErrLeader)
	}()
	c.site.spec.Caretaker.Run(ctx, caretaker.Tenure{
		Generation: o.Generation,
		Number:     o.Number,
		Owner:      own,
		Identity:   c.identity(o.Fence()),
		LeaseSet:   own.LeaseSet(),
	})
}

// mayBeReplaced implements dispatch.Config.InDoubt and ratchet.Config.InDoubt.
func (c *candidate) mayBeReplaced() bool {
	return c.client.InDoubt() && !c.site.spec.Caretaker.ServesAlone()
}

// withPlan returns the last leader's status, which may be nil, with the routers and the LeaseSet of a Caretaker.
func withPlan(last, plan *controlpb.Status, owner string) *controlpb.Status {
	s := proto.CloneOf(cmp.Or(last, plan))
	s.Owner = owner
	s.Unreachable = plan.GetUnreachable()
	s.Unpublished = plan.GetUnpublished()
	s.Merged = plan.GetMerged()
	s.Publication = plan.GetPublication()
	s.NetDb = plan.GetNetDb()
	s.Frontends = plan.GetFrontends()
	return s
}
