package controlplane

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/delta"
	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// nodeService serves the node list. authorizeCall has checked the caller.
type nodeService struct {
	nodepb.UnimplementedNodesServer
	node *Node
}

// Nodes returns the client of the node list, for use by the packages of this module.
func (c *Conn) Nodes() nodepb.NodesClient { return nodepb.NewNodesClient(c.conn) }

// Follow implements nodepb.NodesServer.
func (s nodeService) Follow(stream nodepb.Nodes_FollowServer) error {
	n := s.node
	l := s.node.nodes
	ctx := stream.Context()
	if leader := n.awaitLeader(ctx); !leader.Self {
		return stream.Send(&nodepb.Update{LeaderAddress: leader.Addr})
	}
	if err := n.requireLeader(ctx); err != nil {
		return err
	}
	id, _, _ := caller(ctx)
	reports := make(chan *nodepb.Report)
	recvErr := make(chan error, 1)
	go func() { recvErr <- receiveReports(stream, reports) }() // returns when the stream closes
	defer l.disconnect(nodeID(id), stream)
	heartbeat := time.NewTicker(roster.HeartbeatInterval)
	silence := time.NewTimer(roster.SilenceTimeout)
	defer heartbeat.Stop()
	defer silence.Stop()
	var sent sentList
	for {
		leaderChanged := n.store.LeaderChanged()
		if leader := n.store.Leader(); !leader.Self {
			return stream.Send(&nodepb.Update{LeaderAddress: leader.Addr})
		}
		current, listChanged := l.currentViews()
		if update := sent.advance(current, id.Role); update != nil {
			if err := stream.Send(update); err != nil {
				return err
			}
		}
		var err error
		select {
		case report := <-reports:
			silence.Reset(roster.SilenceTimeout)
			err = l.record(stream, report)
			if err == nil && report.GetVersion() != "" {
				n.refuseOldNode(id, report.GetVersion())
			}
		case <-heartbeat.C:
			err = stream.Send(&nodepb.Update{Leads: true})
		case <-silence.C:
			err = status.Errorf(codes.DeadlineExceeded, "no report for %v", roster.SilenceTimeout)
		case err = <-recvErr:
		case <-listChanged:
		case <-leaderChanged:
		}
		if err != nil {
			return err
		}
	}
}

// A sentList is what a node has received on its stream.
type sentList struct {
	list    *nodepb.NodeList
	version *delta.Version // the result of the last change
}

// advance returns the update that gives a node of that role the current list, or nil if it has that.
func (s *sentList) advance(current views, role pki.Role) *nodepb.Update {
	list := current.of(role)
	if list == nil || list == s.list {
		return nil
	}
	s.list = list
	if role != pki.Balancer || current.version == nil {
		return &nodepb.Update{Leads: true, List: list}
	}
	change := current.version.Since(s.version)
	s.version = current.version
	return &nodepb.Update{Leads: true, ListChange: change}
}

func receiveReports(stream nodepb.Nodes_FollowServer, reports chan<- *nodepb.Report) error {
	for {
		report, err := stream.Recv()
		if err != nil {
			return err
		}
		select {
		case reports <- report:
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// currentViews returns this leader's lists, and a channel that is closed when they change. The
// lists are nil until they have been compiled.
func (l *nodeList) currentViews() (views, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.current || l.views.balancer.GetSource() != l.node.info.Name {
		return views{}, l.changed
	}
	return l.views, l.changed
}

// maxDigestLength limits Report.Digest, in bytes.
const maxDigestLength = 64

// record applies a node's report. Guests and operators only receive addresses, and are not listed.
func (l *nodeList) record(stream nodepb.Nodes_FollowServer, r *nodepb.Report) error {
	id, cert, _ := caller(stream.Context())
	if id.Role == pki.Guest || id.Role == pki.Operator {
		return nil
	}
	reported := ledger.Node{
		NodeID:  nodeID(id),
		Address: completeAddress(stream.Context(), r.GetAddress()),
		Version: r.GetVersion(),
	}
	if err := ledger.Validate(ledger.PutNode(reported)); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if len(r.GetDigest()) > maxDigestLength {
		return status.Errorf(codes.InvalidArgument, "digest of %d bytes, want at most %d", len(r.GetDigest()), maxDigestLength)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.node.checkCertificate(cert); err != nil { // checked with mu held, so that forget is final
		return status.Error(codes.PermissionDenied, err.Error())
	}
	c := l.contactLocked(reported.NodeID, l.node.store.State(), time.Now())
	before := *c
	c.stream = stream
	c.Version = r.GetVersion()
	switch {
	case r.GetVersion() == "": // only a heartbeat
	case id.Role == pki.Balancer:
		c.applyReport(r)
	case id.Role == pki.Backend:
		c.digest = r.GetDigest()
		c.drainDone = r.GetDrainDone()
		c.applyReport(&nodepb.Report{Problem: r.GetProblem()})
	default:
		c.Address = reported.Address
		c.OwnRouter = r.GetOwnRouter()
		c.digest = r.GetDigest()
		c.Edge = c.OwnRouter && (r.GetExposure() == nodepb.Exposure_EXPOSURE_EDGE || (r.GetExposure() == nodepb.Exposure_EXPOSURE_UNKNOWN && c.Edge))
	}
	if *c != before {
		l.wakeUp()
	}
	return nil
}

// maxProblemLength limits Report.Problem, in bytes.
const maxProblemLength = 300

// applyReport records the state that a node has reported.
func (c *contact) applyReport(r *nodepb.Report) {
	c.locked = r.GetLocked()
	c.cannotWrite = r.GetCannotWrite()
	c.awaitsVote = r.GetAwaitsVote()
	c.problem = plaintext.Shorten(r.GetProblem(), maxProblemLength)
	c.hasReported = true
	if !proto.Equal(c.paths, r.GetPaths()) {
		c.paths = r.GetPaths()
	}
}

// completeAddress replaces the unspecified host of a listen address by the caller's host.
func completeAddress(ctx context.Context, address string) string {
	host, port, err := net.SplitHostPort(address)
	if p, ok := peer.FromContext(ctx); ok && err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		if host, _, err = net.SplitHostPort(p.Addr.String()); err == nil {
			return net.JoinHostPort(host, port)
		}
	}
	return address
}

// disconnect records that a node's stream has closed, unless the node has opened another.
func (l *nodeList) disconnect(id ledger.NodeID, stream nodepb.Nodes_FollowServer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.contacts[id]; c != nil && c.stream == stream {
		c.stream = nil
		l.wakeUp()
	}
}

// List implements nodepb.NodesServer.
func (s nodeService) List(ctx context.Context, _ *nodepb.ListRequest) (*nodepb.NodeList, error) {
	list := s.node.Nodes()
	if s.node.requireLeader(ctx) == nil {
		list, _ = s.node.nodes.compile(true)
	}
	if id, _, _ := caller(ctx); id.Role == pki.Backend {
		return addressesFor(id.Role, list), nil
	}
	return list, nil
}

// RemoveMachine implements nodepb.NodesServer. It removes the balancer last, since that may be the
// leader. If it fails, it can be repeated.
func (s nodeService) RemoveMachine(ctx context.Context, r *nodepb.RemoveMachineRequest) (*nodepb.RemoveMachineReply, error) {
	n := s.node
	name := r.GetName()
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	if !r.GetDropData() {
		if err := n.checkMachineRemoval(ctx, name); err != nil {
			return nil, err
		}
	}
	if err := n.relieveOnlyVoter(ctx, name); err != nil {
		return nil, grpcError(err)
	}
	list, _ := n.nodes.compile(true)
	balancers := roster.Names(roster.OfRole(list, pki.Balancer))
	if slices.Contains(balancers, name) && !r.GetForce() {
		if err := n.store.CheckRemove(name); err != nil {
			return nil, grpcError(err)
		}
		if err := n.checkWriters(name); err != nil {
			return nil, grpcError(err)
		}
	}
	balancers = append(balancers, name) // the machine's balancer may have been removed already
	reply := &nodepb.RemoveMachineReply{}
	for _, role := range []pki.Role{pki.Backend, pki.Frontend, pki.Balancer} {
		for _, m := range roster.OfRole(list, role) {
			if roster.MachineOf(m.GetName(), balancers) == name {
				reply.Removed = append(reply.Removed, m)
			}
		}
	}

	// A single frontend or backend has no CA key. After a recovery, a machine is listed without its balancer.
	issuesCertificates := n.isMember(name) || n.lacksBan(name) || len(reply.Removed) > 1
	if issuesCertificates {
		if err := n.ban(ctx, name); err != nil {
			return nil, grpcError(fmt.Errorf("remove machine %s: %w", name, err))
		}
	} else if len(reply.Removed) == 0 {
		return nil, grpcError(fmt.Errorf("remove machine %.80q: %w", name, raftstate.ErrUnknownMember))
	}

	for _, m := range reply.Removed {
		if err := n.removeListed(ctx, m, r.GetForce()); err != nil {
			return nil, grpcError(fmt.Errorf("remove %s %s: %w", m.GetRole(), m.GetName(), err))
		}
	}
	if len(reply.Removed) == 0 { // only the ban was missing
		reply.Removed = []*nodepb.Node{{Role: ledger.RoleBalancer, Name: name}}
	}
	n.cfg.Logger.Info("machine removed", "name", name, "nodes", len(reply.Removed))
	return reply, nil
}

func (n *Node) removeListed(ctx context.Context, m *nodepb.Node, force bool) error {
	switch m.GetRole() {
	case ledger.RoleBalancer:
		return n.removeBalancer(ctx, m.GetName(), force)
	case ledger.RoleFrontend:
		return n.removeFrontend(ctx, m.GetName(), true)
	}
	d, err := n.lookup(m.GetDestination())
	if err != nil {
		return err
	}
	return d.removeBackend(ctx, m.GetName(), true)
}

var _ nodepb.NodesServer = nodeService{}
