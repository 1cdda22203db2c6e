package balancer

import (
	"context"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A planner decides which LeaseSets exist and what they list, and has the issuer sign them. fleet.go has the
// one for Onelease routers, and stock.go the one for stock routers.
//
// Both always exist, since in a cluster the first frontend or backend to attach selects one. Both learn of
// the Balancer's events, and only the active one does work.
type planner interface {
	// TakeOver begins a leadership, and returns the number of frontends that it restores from state. StepDown ends
	// it, and disconnects the frontends. Both are called with Balancer.mu held.
	TakeOver(state *ledger.State, now time.Time) (frontends int)
	StepDown()
	// Forget drops a router that has stopped permanently. It is called with Balancer.rolesMu held.
	Forget(name string)
	// Retire follows the issuer's Retire, in the same turn, and gets its result renew. finish is called after the turn.
	Retire(renew bool) (finish func())

	// Attach accepts a frontend of the planner's kind, and queues its Welcome. It fails while the Destination is
	// on the other kind of router. ctx is canceled when the stream closes.
	Attach(ctx context.Context, hello *controlpb.Hello, s *controlStream) (session, error)

	// The remaining methods are called only on the active planner.

	// Step does everything that is due at now, and returns the time of the next step.
	Step(ctx context.Context, now time.Time) (time.Time, error)
	// Drain checks, commits and applies a drain or its end. It is called with Balancer.rolesMu held.
	Drain(ctx context.Context, name string, on bool) error
	// Status returns the result of Balancer.Status.
	Status() *controlpb.Status
}

// A session is a planner's end of one frontend's stream.
type session interface {
	// Handle handles a message from the frontend. An error closes the stream.
	Handle(context.Context, *controlpb.FrontendMessage) error
	// Irreplaceable returns that field of the next heartbeat.
	Irreplaceable() bool
	// Detach is called when the stream has closed.
	Detach()
}

// planners returns both planners.
func (b *Balancer) planners() []planner { return []planner{b.stock, b.fleetPlanner()} }

// activePlanner returns the planner for Onelease routers while a Fleet runs, and otherwise the other one.
func (b *Balancer) activePlanner() planner {
	if p := b.fleetPlanner(); p.fleet != nil {
		return p
	}
	return b.stock
}

// plannerFor returns the planner for a frontend's kind of router.
func (b *Balancer) plannerFor(hello *controlpb.Hello) planner {
	if hello.GetOwn() {
		return b.fleetPlanner()
	}
	return b.stock
}
