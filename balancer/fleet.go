package balancer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/balancer/leasesigning"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/internal/rtt"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file connects a Balancer with package fleet, the planner for Onelease routers.

// ErrMixedRouters means that the Destination is on the other kind of router.
var ErrMixedRouters = errors.New("a LeaseSet lists one kind of router only")

// commitTimeout bounds the commit of a LeaseSet. It allows for a disk whose fsync takes seconds: a
// retry would queue behind the first attempt, and no LeaseSet would ever be signed.
const commitTimeout = 30 * time.Second

// Fleet returns the planner for Onelease routers, for use by the packages of this module. It fails
// with ledger.ErrNotLeader or ErrMixedRouters.
func (b *Balancer) Fleet() (*fleet.Fleet, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if routerFleet := b.fleet.Load(); routerFleet != nil {
		return routerFleet, nil
	}
	if !b.leading {
		return nil, ledger.ErrNotLeader
	}
	if name := b.stockFrontend(); name != "" {
		return nil, fmt.Errorf("frontend %s is on a stock router, and %w: attach with --frontend, or stop such frontends and remove them with \"onelease cluster remove\"", name, ErrMixedRouters)
	}
	b.startFleetLocked()
	return b.fleet.Load(), nil
}

func (b *Balancer) startFleetLocked() {
	configured := b.cfg.Policy // the default number of tunnels differs from that of stock routers
	if b.storedPolicy != nil {
		configured = configured.With(*b.storedPolicy)
	}

	c := fleet.Config{
		Sign:         b.issueDraft,
		Now:          func() time.Time { return b.issuer.Date(b.cfg.Now()) },
		Uncorrected:  func() time.Time { return b.issuer.Steady(b.cfg.Now()) },
		Correct:      b.setRouterClocks,
		Wake:         b.wake,
		Drained:      b.drained,
		Removed:      b.isRemoved,
		Enrolled:     b.isEnrolled,
		Edges:        b.hasEdges,
		Key:          b.poolKey,
		Private:      b.privateSite,
		Tunnels:      configured.Tunnels,
		Hops:         configured.Hops,
		Leases:       b.policy.Leases,
		SelectHops:   b.policy.SelectHops,
		Gateways:     b.policy.Gateways,
		TakeoverTime: b.policy.TakeoverTime,
		Survey:       b.cfg.LookEvery > 0,
		Found:        b.noteFound,
		Log:          b.log,
	}
	if b.cfg.OwnRouters {
		c.Program = b.issuer.Issued().Epoch
	}

	b.fleet.Store(fleet.New(c))
	b.wake()
}

// poolKey implements fleet.Config.Key. The schedule's seed is the same with and without a cluster.
func (b *Balancer) poolKey(router string) [32]byte {
	return ctlwire.PoolKey(b.cfg.Keys, router, !b.cfg.OwnRouters || router == fleet.SeedName)
}

// fleetName is the Fleet's name at the issuer.
const fleetName = "fleet"

// setRouterClocks implements fleet.Config.Correct.
func (b *Balancer) setRouterClocks(offsets []time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.fleet.Load() != nil {
		b.issuer.SetRouters(fleetName, leasesigning.Routers{Clocks: offsets})
		b.issuer.CorrectClock()
	}
}

func (b *Balancer) closeFleetLocked() {
	if routerFleet := b.fleet.Swap(nil); routerFleet != nil {
		routerFleet.Close()
	}
	b.issuer.SetRouters(fleetName, leasesigning.Routers{})
}

// fleetHasFrontends reports whether the frontend of an Onelease router is attached.
func (b *Balancer) fleetHasFrontends() bool {
	routerFleet := b.fleet.Load()
	return routerFleet != nil && slices.ContainsFunc(routerFleet.Status().GetFrontends(), (*controlpb.FrontendStatus).GetAttached)
}

// hasEdges reports whether the node list has a frontend behind an edge.
func (b *Balancer) hasEdges() bool {
	for _, n := range b.cfg.Store.State().Nodes {
		if n.Edge {
			return true
		}
	}
	return false
}

func (b *Balancer) isRemoved(frontend string) bool {
	return slices.ContainsFunc(b.revocations().GetNodes(), func(r *controlpb.Revocation) bool {
		return r.GetRole() == RoleFrontend && r.GetName() == frontend
	})
}

// issueDraft issues the single LeaseSet of a Destination on Onelease routers.
func (b *Balancer) issueDraft(ctx context.Context, draft *i2p.LeaseSet2) (*leaseplan.Signed, error) {
	b.issuer.TakeTurn()
	defer b.issuer.EndTurn()

	if d := b.issuer.Issued(); d.LastSeq == 0 { // its date may be set already, as in a new cluster
		b.firstRevision = d.Privacy.Revision
	}

	now := b.cfg.Now()
	if _, err := b.issuer.Rewind(ctx, now, 0); err != nil { // an Onelease router confirms the clock with its leases
		return nil, err
	}
	if draft.Flags&i2p.FlagUnpublished == 0 && !b.Retired() {
		b.issuer.RetirePredecessor(ctx, now)
	}

	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	signed, err := b.issuer.Issue(ctx, []leasesigning.Draft{{
		Leases:     draft.Leases,
		Keys:       draft.Keys,
		Flags:      draft.Flags,
		Lifetime:   i2p.MaxLeaseSetLife,
		CanEncrypt: true,
	}}, now)
	if err != nil {
		return nil, err
	}

	m := signed[0].Install
	ls := &leaseplan.Signed{
		LeaseSet2:  signed[0].LeaseSet,
		Bytes:      m.LeaseSet,
		Generation: m.Generation,
		Term:       m.Term,
		Seq:        m.Seq,
	}
	site, err := b.privateSite()
	if err != nil {
		return nil, err
	}
	if site == nil {
		return ls, nil
	}

	revision := b.issuer.Issued().Privacy.Revision
	ls.Audience = &blind.Audience{
		Revision: revision,
		Readers:  site.Readers(),
		First:    revision == b.firstRevision,
		Replaced: b.Retired(),
	}
	if draft.Flags&i2p.FlagUnpublished == 0 {
		ls.Encrypted, err = site.Seal(ls.Bytes)
		if err != nil {
			return nil, err
		}
	}
	return ls, nil
}

// A fleetPlanner adapts a fleet.Fleet to the interface planner.
type fleetPlanner struct {
	b     *Balancer
	fleet *fleet.Fleet // the one that ran when this value was made; not nil in the active planner
}

func (b *Balancer) fleetPlanner() fleetPlanner { return fleetPlanner{b: b, fleet: b.fleet.Load()} }

// TakeOver implements planner. A Fleet starts when it is first needed, and learns of its routers from their reports.
func (p fleetPlanner) TakeOver(*ledger.State, time.Time) (frontends int) { return 0 }

// StepDown implements planner. The Fleet of an only balancer outlasts its leaderships.
func (p fleetPlanner) StepDown() {
	if !p.b.cfg.OwnRouters {
		p.b.closeFleetLocked()
	}
}

// Forget implements planner. A Fleet learns of removals through fleet.Config.Removed.
func (p fleetPlanner) Forget(string) {}

// Retire implements planner. A Fleet may be waiting for the issuer's turn, so it retires after the turn.
func (p fleetPlanner) Retire(bool) (finish func()) {
	if p.fleet == nil {
		return func() {}
	}
	return p.fleet.Retire
}

// Attach implements planner. None of the frontend's state is replicated.
func (p fleetPlanner) Attach(ctx context.Context, hello *controlpb.Hello, s *controlStream) (session, error) {
	b := p.b
	routerFleet, err := b.Fleet()
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}

	roundTrip := time.Duration(hello.GetRoundTripMs()) * time.Millisecond

	b.mu.Lock()
	grace := rtt.Reconnect(b.policy.ReattachTime, roundTrip)
	s.Send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Welcome{Welcome: &controlpb.Welcome{
		Term:        b.issuer.Issued().LastTerm,
		Destination: b.cfg.Keys.Destination.Bytes(),
		Generation:  b.issuer.Generation(),
	}}})
	b.mu.Unlock()

	conn, err := routerFleet.AttachRouter(hello.GetName(), grace, func(m *controlpb.ToRouter) {
		select {
		case s.out <- &controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Router{Router: m}}:
		case <-ctx.Done():
		}
	})
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	go func() {
		<-conn.Done()
		s.Close()
	}()

	b.log.Info("frontend attached", "frontend", hello.GetName())
	return &fleetSession{conn: conn, name: hello.GetName(), log: b.log}, nil
}

// Step implements planner.
func (p fleetPlanner) Step(context.Context, time.Time) (time.Time, error) {
	delay := p.fleet.Step()
	return p.b.cfg.Now().Add(delay), nil
}

// Drain implements planner.
func (p fleetPlanner) Drain(ctx context.Context, name string, on bool) error {
	return p.fleet.Drain(name, on, func() error { return p.b.commitFleetDrain(ctx, name, on) })
}

// commitFleetDrain records a drain as a frontend without roles. In a cluster that needs state version 3.
func (b *Balancer) commitFleetDrain(ctx context.Context, name string, on bool) error {
	if b.drained(name) == on {
		return nil
	}
	command := ledger.RemoveFrontend(name)
	if on {
		if command = ledger.PutFrontend(name, b.hash, ledger.Roles{}); !b.cfg.OwnRouters {
			command.Version = 3
		}
	}
	_, err := b.issuer.Apply(ctx, command)
	if err == nil {
		b.log.Info("drain state changed", "frontend", name, "draining", on)
	}
	return err
}

// Status implements planner.
func (p fleetPlanner) Status() *controlpb.Status {
	s := p.fleet.Status()

	p.b.mu.Lock()
	defer p.b.mu.Unlock()

	p.b.completeStatusLocked(s)
	return s
}

// A fleetSession is the session of an Onelease router's frontend.
type fleetSession struct {
	conn *fleet.Router
	name string
	log  *slog.Logger
}

// Handle implements session.
func (s *fleetSession) Handle(_ context.Context, m *controlpb.FrontendMessage) error {
	if m.GetRouter() == nil {
		return nil
	}
	return s.conn.Handle(m.GetRouter())
}

// Irreplaceable implements session. The frontend of an Onelease router does not use that field.
func (s *fleetSession) Irreplaceable() bool { return false }

// Detach implements session.
func (s *fleetSession) Detach() {
	s.log.Info("frontend detached", "frontend", s.name)
	s.conn.Detach()
}

var (
	_ planner = fleetPlanner{}
	_ session = (*fleetSession)(nil)
)
