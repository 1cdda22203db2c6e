package balancer

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/stock"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file alone connects a Balancer with package stock.

// Timing holds the fields of a Policy that apply only to stock routers.
type Timing = stock.Timing

// Rotation determines when the loss of a stock router causes a key rotation. It is the type of Timing.Rotation.
type Rotation = stock.Rotation

// The values of a Rotation.
const (
	RotateNever      = stock.RotateNever      // the default, because a rotation cuts off other visitors
	RotateAfterHello = stock.RotateAfterHello // Timing.HelloTime after the loss
	RotateAtOnce     = stock.RotateAtOnce
)

// ErrNotMember is the error of Drain for a stock router that only publishes, or is a standby router.
var ErrNotMember = stock.ErrNotMember

// A stockPlanner adapts a stock.Planner to the interface planner.
type stockPlanner struct {
	*stock.Planner
	b *Balancer
}

func newStockPlanner(b *Balancer, streamIDKey []byte) *stockPlanner {
	p := stock.New(stock.Config{
		Keys:            b.cfg.Keys,
		Store:           b.cfg.Store,
		Session:         b.cfg.Session,
		EncryptionTypes: b.cfg.EncryptionTypes,
		Unpublished:     b.cfg.Unpublished,
		Expect:          b.cfg.Expect,
		LookEvery:       b.cfg.LookEvery,
		Now:             b.cfg.Now,
		Issuer:          b.issuer,
		StreamIDKey:     streamIDKey,
		Drained:         b.drained,
		Wake:            b.wake,
		Log:             b.log,
	}, b.policy.forStock())
	return &stockPlanner{Planner: p, b: b}
}

// forStock returns the fields that apply to stock routers.
func (p Policy) forStock() stock.Policy {
	return stock.Policy{
		Tunnels:      p.Tunnels,
		Hops:         p.Hops,
		Leases:       p.Leases,
		ReattachTime: p.ReattachTime,
		TakeoverTime: p.TakeoverTime,
		Timing:       p.Timing,
	}
}

// TakeOver implements planner.
func (p *stockPlanner) TakeOver(state *ledger.State, now time.Time) (frontends int) {
	if p.b.cfg.OwnRouters {
		return 0
	}
	return p.Planner.TakeOver(state, p.b.policy.forStock(), now)
}

// Retire implements planner.
func (p *stockPlanner) Retire(renew bool) (finish func()) {
	p.Planner.Retire(renew)
	return func() {}
}

// Attach implements planner.
func (p *stockPlanner) Attach(ctx context.Context, hello *controlpb.Hello, s *controlStream) (session, error) {
	b := p.b
	b.rolesMu.Lock()
	defer b.rolesMu.Unlock()

	if err := p.CheckRefuge(hello); err != nil {
		return nil, err
	}
	if err := b.claimForStock(); err != nil {
		return nil, err
	}

	admission, err := p.Admit(ctx, hello)
	if err != nil {
		return nil, err
	}

	b.mu.Lock() // the leadership does not end, and no Fleet starts, until the frontend is attached
	defer b.mu.Unlock()

	if !b.leading {
		return nil, stock.ErrSteppedDown
	}
	b.closeFleetLocked() // a fleet may have started before the commit
	return p.Planner.Attach(admission, s), nil
}

// claimForStock closes the Fleet if none of its frontends is attached, so that a stock router's
// frontend can attach.
func (b *Balancer) claimForStock() error {
	if b.issuer.Issued().Private() {
		return status.Error(codes.FailedPrecondition, privacy.ErrStockRouters.Error())
	}
	if b.cfg.OwnRouters || b.fleetHasFrontends() {
		return status.Errorf(codes.FailedPrecondition, "the Destination is on Onelease routers, and %v: stop their frontends and backends first", ErrMixedRouters)
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.policy.SelectHops {
		return status.Error(codes.FailedPrecondition, ErrSelectHops.Error())
	}
	b.closeFleetLocked()
	return nil
}

// stockFrontend returns the name of a stock router's frontend in the replicated state, or "".
func (b *Balancer) stockFrontend() string {
	for name, f := range b.cfg.Store.State().Frontends {
		if f.Destination == b.hash && f.Roles != (ledger.Roles{}) { // a frontend without roles records a drain
			return name
		}
	}
	return ""
}

// Drain implements planner.
func (p *stockPlanner) Drain(ctx context.Context, name string, on bool) error {
	err := p.Planner.Drain(ctx, name, on)
	if errors.Is(err, stock.ErrLastMember) {
		return ErrLastMember
	}
	return err
}

// Status implements planner.
func (p *stockPlanner) Status() *controlpb.Status {
	p.b.mu.Lock() // the frontends belong to the leadership that the status reports
	defer p.b.mu.Unlock()

	s := p.Planner.Status()
	p.b.completeStatusLocked(s)
	return s
}

// Probe asks a frontend to test how its stock router interprets i2cp.dontPublishLeaseSet, and whether a
// lookup finds the Destination in the netDB. It takes up to two minutes.
func (b *Balancer) Probe(ctx context.Context, name string) (*controlpb.ProbeReply, error) {
	return b.stock.Probe(ctx, name)
}

var (
	_ planner      = (*stockPlanner)(nil)
	_ session      = (*stock.Session)(nil)
	_ stock.Stream = (*controlStream)(nil)
)
