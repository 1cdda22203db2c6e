package controlplane

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// service implements the cluster service. authorizeCall has checked the caller.
type service struct {
	clusterpb.UnimplementedClusterServer
	node *Node
}

// Error messages of a balancer that does not lead. isElecting matches them across versions, so they
// must not change.
const (
	noLeaderMessage = "no balancer leads now: a majority of those with a vote must be up"
	redirectSuffix  = ": ask there"
)

// requireLeader returns an error if this balancer does not lead. If it returns nil, State is up to
// date.
func (n *Node) requireLeader(ctx context.Context) error {
	leader := n.store.Leader()
	switch {
	case leader.Self:
		if err := n.catchUp(ctx); err != nil {
			return grpcError(err)
		}
		return n.recheckCaller(ctx)
	case leader.ID == "":
		return status.Error(codes.Unavailable, noLeaderMessage)
	}
	redirect := status.Newf(codes.FailedPrecondition, "balancer %s at %s leads%s", leader.ID, leader.Addr, redirectSuffix)
	redirect, err := redirect.WithDetails(&clusterpb.Member{Id: leader.ID, Address: leader.Addr, Leader: true})
	if err != nil {
		return grpcError(err)
	}
	return redirect.Err()
}

// redirectOf returns the leader's address in an error of requireLeader, or "".
func redirectOf(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if leader, ok := detail.(*clusterpb.Member); ok {
			return leader.GetAddress()
		}
	}
	return ""
}

// catchUp waits until State includes everything that earlier leaders committed. That costs a log
// entry, so it is done only once per leadership.
func (n *Node) catchUp(ctx context.Context) error {
	n.catchUpMu.Lock()
	defer n.catchUpMu.Unlock()
	term := n.store.Term()
	if n.store.Leader().Self && n.caughtUp == term && n.store.Term() == term {
		return nil
	}
	if err := n.store.Barrier(ctx); err != nil {
		return err
	}
	n.caughtUp = term
	return nil
}

// grpcError converts an error from the replicated state to a gRPC status.
func grpcError(err error) error {
	code := codes.Internal
	switch {
	case err == nil:
		return nil
	case status.Code(err) != codes.Unknown:
		return err
	case errors.Is(err, ledger.ErrNotLeader), errors.Is(err, raftstate.ErrUnreachable), errors.Is(err, ledger.ErrVersion),
		errors.Is(err, raftstate.ErrQuorum):
		code = codes.FailedPrecondition
	case errors.Is(err, ledger.ErrUncertain), errors.Is(err, ledger.ErrClosed),
		errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		code = codes.Unavailable
	case errors.Is(err, ledger.ErrInvalid), errors.Is(err, raftstate.ErrNotMember):
		code = codes.InvalidArgument
	case errors.Is(err, raftstate.ErrUnknownMember), errors.Is(err, ledger.ErrUnknownFrontend), errors.Is(err, ledger.ErrUnknownDestination):
		code = codes.NotFound
	}
	return status.Error(code, err.Error())
}

// Members implements clusterpb.ClusterServer.
func (s service) Members(ctx context.Context, _ *clusterpb.MembersRequest) (*clusterpb.MembersReply, error) {
	n := s.node
	members, err := n.store.Members()
	if err != nil {
		return nil, grpcError(err)
	}
	leader := n.store.Leader()
	_, unlocked := n.memory.Keys()
	reply := &clusterpb.MembersReply{
		Cluster:       n.info.Cluster,
		Self:          n.info.Name,
		Leader:        leader.ID,
		LeaderAddress: leader.Addr,
		Generation:    n.store.State().Generation,
		Format:        n.store.WriteVersion(),
		Destination:   n.dest.Base32(),
		ClockMs:       time.Now().UnixMilli(),
		Unlocked:      unlocked,
		Office:        n.activity(),
	}
	if id, _, _ := caller(ctx); id.Destination != "" {
		reply.Destination = id.Destination
	}
	for _, m := range members {
		reply.Members = append(reply.Members, memberMessage(m, leader.ID))
	}
	return reply, nil
}

func memberMessage(m raftstate.Member, leader string) *clusterpb.Member {
	silentMS := int64(-1)
	switch {
	case m.Self:
		silentMS = 0
	case !m.LastContact.IsZero():
		silentMS = time.Since(m.LastContact).Milliseconds()
	}
	return &clusterpb.Member{
		Id:       m.ID,
		Address:  m.Addr,
		Voter:    m.Voter,
		Leader:   m.ID == leader,
		SilentMs: silentMS,
		Version:  m.Version,
	}
}

// Change implements clusterpb.ClusterServer.
func (s service) Change(ctx context.Context, r *clusterpb.ChangeRequest) (*clusterpb.ChangeReply, error) {
	n := s.node
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	err := n.change(ctx, r)
	if err != nil {
		return nil, grpcError(err)
	}
	n.nodes.wakeUp()
	n.cfg.Logger.Info("cluster changed", "kind", r.GetKind(), "id", r.GetId())
	return &clusterpb.ChangeReply{Leader: n.store.Leader().ID}, nil
}

func (n *Node) change(ctx context.Context, r *clusterpb.ChangeRequest) error {
	switch r.GetKind() {
	case clusterpb.ChangeRequest_KIND_REMOVE:
		if n.runsMachine() && !r.GetDropData() { // a machine stops without its balancer
			if err := n.checkMachineRemoval(ctx, r.GetId()); err != nil {
				return err
			}
		}
		return n.removeBalancer(ctx, r.GetId(), r.GetForce())
	case clusterpb.ChangeRequest_KIND_PROMOTE:
		return n.setVote(ctx, r.GetId(), true)
	case clusterpb.ChangeRequest_KIND_DEMOTE:
		return n.setVote(ctx, r.GetId(), false)
	case clusterpb.ChangeRequest_KIND_TRANSFER:
		return n.store.Transfer(ctx, r.GetId())
	case clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND:
		return n.removeFrontend(ctx, r.GetId(), r.GetForce())
	case clusterpb.ChangeRequest_KIND_REMOVE_BACKEND:
		d, err := n.lookup(r.GetDestination())
		if err == nil && !r.GetDropData() {
			err = d.checkBackendRemoval(r.GetId())
		}
		if err != nil {
			return err
		}
		return d.removeBackend(ctx, r.GetId(), r.GetForce())
	case clusterpb.ChangeRequest_KIND_REMOVE_OPERATOR:
		return n.revoke(ctx, pki.Operator, r.GetId())
	case clusterpb.ChangeRequest_KIND_REMOVE_GUEST:
		return n.revoke(ctx, pki.Guest, r.GetId()) // frontends also have their own list of backends
	}
	return fmt.Errorf("change of kind %v: %w", r.GetKind(), ledger.ErrInvalid)
}

// GetPolicy implements clusterpb.ClusterServer.
func (s service) GetPolicy(ctx context.Context, r *clusterpb.GetPolicyRequest) (*clusterpb.GetPolicyReply, error) {
	d, err := s.node.lookupAsLeader(ctx, r.GetDestination())
	if err != nil {
		return nil, err
	}
	reply := &clusterpb.GetPolicyReply{Policy: &clusterpb.Policy{}}
	if p := d.issued().Policy; p != nil {
		reply.Policy = policyMessage(*p)
	}
	return reply, nil
}

func policyMessage(p ledger.Policy) *clusterpb.Policy {
	return &clusterpb.Policy{
		Tunnels:          p.Tunnels,
		Hops:             p.Hops,
		MergedLifeMs:     p.MergedLife.Milliseconds(),
		MergedRefreshMs:  p.MergedRefresh.Milliseconds(),
		OwnLifeMs:        p.OwnLife.Milliseconds(),
		OwnRefreshMs:     p.OwnRefresh.Milliseconds(),
		Rotation:         p.Rotation,
		DrainLimitMs:     p.DrainLimit.Milliseconds(),
		HandOverKeys:     p.HandOverKeys,
		DelegationLifeMs: p.DelegationLife.Milliseconds(),
		Leases:           p.Leases,
		SelectHops:       p.SelectHops,
		Gateways:         p.Gateways,
	}
}

// SetPolicy implements clusterpb.ClusterServer.
func (s service) SetPolicy(ctx context.Context, r *clusterpb.SetPolicyRequest) (*clusterpb.SetPolicyReply, error) {
	n := s.node
	d, err := n.lookupAsLeader(ctx, r.GetDestination())
	if err != nil {
		return nil, err
	}
	policy := policyFromMessage(r.GetPolicy())
	if err := errors.Join(n.cfg.Policy.CheckWith(policy), checkFrontends(d.store.State(), policy)); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if policy.HandOverKeys && d.issued().Private() {
		return nil, privacyError(privacy.ErrHandOver)
	}
	if _, err := d.store.Apply(ctx, ledger.PutPolicy(d.hash, policy)); err != nil {
		return nil, grpcError(err)
	}
	callerID, _, _ := caller(ctx)
	d.log.Info("policy set", "by", callerID.Name, "hand_over_keys", policy.HandOverKeys)
	d.restartWork()
	return &clusterpb.SetPolicyReply{}, nil
}

// checkFrontends returns an error if the policy is incompatible with a stock frontend.
func checkFrontends(state *ledger.State, p ledger.Policy) error {
	for name, f := range state.Frontends {
		switch {
		case p.SelectHops && f.Roles != (ledger.Roles{}):
			return balancer.ErrSelectHops
		case f.Roles.Refuge && p.Rotation != "" && p.Rotation != string(balancer.RotateNever):
			return fmt.Errorf("policy Rotation is %q, but frontend %s is a refuge, which has the key that the others would get: remove it first", p.Rotation, name)
		}
	}
	return nil
}

func policyFromMessage(p *clusterpb.Policy) ledger.Policy {
	ms := func(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
	return ledger.Policy{
		Tunnels:        p.GetTunnels(),
		Hops:           p.GetHops(),
		MergedLife:     ms(p.GetMergedLifeMs()),
		MergedRefresh:  ms(p.GetMergedRefreshMs()),
		OwnLife:        ms(p.GetOwnLifeMs()),
		OwnRefresh:     ms(p.GetOwnRefreshMs()),
		Rotation:       p.GetRotation(),
		DrainLimit:     ms(p.GetDrainLimitMs()),
		HandOverKeys:   p.GetHandOverKeys(),
		DelegationLife: ms(p.GetDelegationLifeMs()),
		Leases:         p.GetLeases(),
		SelectHops:     p.GetSelectHops(),
		Gateways:       p.GetGateways(),
	}
}

// Drain implements clusterpb.ClusterServer.
func (s service) Drain(ctx context.Context, r *clusterpb.DrainRequest) (*clusterpb.DrainReply, error) {
	if err := s.node.requireLeader(ctx); err != nil {
		return nil, err
	}
	if s.node.Balancer() == nil {
		return nil, status.Errorf(codes.Unavailable, "balancer %s: %s", s.node.info.Name, s.node.activity())
	}
	err := s.node.drain(ctx, r.GetFrontend(), !r.GetOff(), r.GetFast())
	if errors.Is(err, balancer.ErrNotMember) || errors.Is(err, balancer.ErrLastMember) {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &clusterpb.DrainReply{}, grpcError(err)
}

// Unlock implements clusterpb.ClusterServer.
func (s service) Unlock(_ context.Context, r *clusterpb.UnlockRequest) (*clusterpb.UnlockReply, error) {
	if err := s.node.unlockBytes(r.GetPrivateKeys()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	return &clusterpb.UnlockReply{Destination: s.node.dest.Base32()}, nil
}

// controlServer implements the control service. It uses the balancer.Balancer while this node can
// lead, and otherwise redirects to the leader.
type controlServer struct {
	controlpb.UnimplementedControlServer
	node *Node
}

// redirect returns the leader's address, or an error if there is none.
func (c controlServer) redirect() (*controlpb.Redirect, error) {
	leader := c.node.store.Leader()
	if leader.Self || leader.ID == "" {
		return nil, status.Errorf(codes.Unavailable, "balancer %s: %s", c.node.info.Name, c.node.activity())
	}
	return &controlpb.Redirect{Leader: leader.Addr}, nil
}

// control returns the control service of a Destination. If this balancer cannot serve it, control
// returns a redirect to the leader or an error instead.
func (c controlServer) control(name string) (controlpb.ControlServer, *controlpb.Redirect, error) {
	d, err := c.node.lookup(name)
	if err != nil && c.node.store.Leader().Self {
		return nil, nil, err
	}
	if err == nil {
		if b := d.balancer.Load(); b != nil {
			return b.Control(), nil, nil
		}
	}
	redirect, err := c.redirect()
	return nil, redirect, err
}

// Attach implements controlpb.ControlServer.
func (c controlServer) Attach(stream controlpb.Control_AttachServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	name := ""
	switch hash := first.GetHello().GetDestinationHash(); len(hash) {
	case 0:
	case i2p.HashSize:
		name = i2p.Hash(hash).Base32()
	default:
		return status.Errorf(codes.InvalidArgument, "Destination hash of %d bytes, want %d", len(hash), i2p.HashSize)
	}
	control, redirect, err := c.control(name)
	switch {
	case err != nil:
		return err
	case control == nil:
		return stream.Send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Redirect{Redirect: redirect}})
	}
	return control.Attach(&peekedStream{stream, first})
}

// A peekedStream returns a message that was already received before it continues with the stream.
type peekedStream struct {
	controlpb.Control_AttachServer
	first *controlpb.FrontendMessage
}

func (s *peekedStream) Recv() (*controlpb.FrontendMessage, error) {
	if m := s.first; m != nil {
		s.first = nil
		return m, nil
	}
	return s.Control_AttachServer.Recv()
}

// Delegate implements controlpb.ControlServer. The caller's certificate selects the Destination.
func (c controlServer) Delegate(ctx context.Context, r *controlpb.DelegateRequest) (*controlpb.DelegateReply, error) {
	id, _, _ := caller(ctx)
	control, redirect, err := c.control(id.Destination)
	if control == nil {
		return &controlpb.DelegateReply{Redirect: redirect}, err
	}
	return control.Delegate(ctx, r)
}

// GetStatus implements controlpb.ControlServer. A backend gets the status of its own Destination,
// regardless of the request.
func (c controlServer) GetStatus(ctx context.Context, r *controlpb.StatusRequest) (*controlpb.Status, error) {
	name := r.GetDestination()
	if id, _, _ := caller(ctx); id.Role == pki.Backend {
		name = id.Destination
	}
	hash, err := c.node.resolve(name)
	if err != nil {
		return nil, err
	}
	return c.node.statusOf(hash), nil
}

var (
	_ clusterpb.ClusterServer = service{}
	_ controlpb.ControlServer = controlServer{}
)
