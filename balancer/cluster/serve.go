package cluster

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Serve implements clusterpb.ClusterServer.
func (s service) Serve(stream clusterpb.Cluster_ServeServer) error {
	n := s.node
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	hello := first.GetHello()
	if hello.GetVersion() != serveVersion {
		return status.Errorf(codes.FailedPrecondition, "backend protocol version %d, this balancer speaks %d", hello.GetVersion(), serveVersion)
	}
	if leader := n.awaitLeader(stream.Context()); !leader.Self {
		if leader.Addr != "" && hello.GetUnreachable() == leader.Addr {
			n.noteStranded(stream.Context(), leader.Addr)
		}
		return stream.Send(&clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Elsewhere{Elsewhere: &clusterpb.Elsewhere{Leader: leader.Addr}}})
	}
	if err := n.requireLeader(stream.Context()); err != nil {
		return err
	}
	if _, unlocked := n.memory.Keys(); !unlocked {
		return status.Error(codes.Unavailable, errLocked.Error())
	}
	d, err := n.lookupCaller(stream.Context())
	if err != nil {
		return err
	}
	if _, err := d.fleet(); errors.Is(err, balancer.ErrMixedRouters) {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	id, _, _ := caller(stream.Context())
	l, err := d.owners.attach(id.Name, hello)
	if err != nil {
		return err
	}
	defer d.owners.detach(l)
	return d.owners.serve(l, stream)
}

// awaitLeader returns the leader, waiting up to findTimeout if there is none.
func (n *Node) awaitLeader(ctx context.Context) ledger.Leader {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	for {
		changed := n.store.LeaderChanged()
		if leader := n.store.Leader(); leader.ID != "" || ctx.Err() != nil {
			return leader
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// serve exchanges messages with a backend until its connection closes.
func (o *owners) serve(l *backendConn, stream clusterpb.Cluster_ServeServer) error {
	recvErr := make(chan error, 1)
	go func() { recvErr <- o.receive(l, stream) }() // returns when the stream closes
	ticker := time.NewTicker(aliveInterval)
	defer ticker.Stop()
	for {
		var m *clusterpb.ToBackend
		select {
		case m = <-l.planOut:
		case m = <-l.sessionsOut:
		case m = <-l.out:
			select { // a new owner must receive pending sessions first
			case last := <-l.sessionsOut:
				if err := stream.Send(last); err != nil {
					return err
				}
			default:
			}
		case <-l.sendAll:
			m = &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_SendAll{SendAll: &clusterpb.SendAll{}}}
		case <-ticker.C:
			m = &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Alive{Alive: &clusterpb.Alive{Status: o.dest.leaderStatus(), Revocations: o.dest.revocations()}}}
		case err := <-recvErr:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-l.done:
			return status.Errorf(codes.Aborted, "stream of backend %s closed: the backend reconnected or timed out, or this balancer is no longer the leader", l.name)
		}
		if err := stream.Send(m); err != nil {
			return err
		}
	}
}

func (o *owners) receive(l *backendConn, stream clusterpb.Cluster_ServeServer) error {
	for {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		o.mu.Lock()
		l.lastReceived, l.health = time.Now(), cmp.Or(m.GetAlive().GetHealth(), l.health)
		o.mu.Unlock()
		switch kind := m.GetKind().(type) {
		case *clusterpb.FromBackend_Plan:
			o.handlePlan(l, kind.Plan)
		case *clusterpb.FromBackend_Permit:
			o.handlePermit(l, kind.Permit)
		case *clusterpb.FromBackend_Sign:
			o.handleSign(l, kind.Sign)
		case *clusterpb.FromBackend_Sessions:
			l.forwardMu.Lock() // brief: the owner waited for SessionsPassed, sent just before the unlock
			go o.forward(l, kind.Sessions)
		case *clusterpb.FromBackend_Returned:
			o.forwardReturned(l, kind.Returned)
		case *clusterpb.FromBackend_Resign:
			o.mu.Lock()
			if l.heldOwnership == o.dest.ownership() {
				l.resignedAt = time.Now()
			}
			o.mu.Unlock()
			o.wakeUp()
		}
	}
}

// forward sends the owner's sessions to all standby backends. It waits for slow standbys, which
// applies backpressure to the owner.
func (o *owners) forward(l *backendConn, m *clusterpb.Sessions) {
	defer l.forwardMu.Unlock()
	last := o.dest.ownership()
	o.mu.Lock()
	var others []*backendConn
	for _, other := range o.conns {
		if other != l && l.heldOwnership == last && m.GetNumber() == last.number && m.GetGeneration() == last.generation {
			others = append(others, other)
			other.blank = false
		}
	}
	o.mu.Unlock()
	for _, other := range others {
		select {
		case other.sessionsOut <- &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Sessions{Sessions: m}}:
		case <-other.done:
		case <-l.done:
			return
		case <-time.After(other.silenceTimeout()):
			o.detach(other)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if m.GetWhole() && len(others) > 0 {
		o.copied = last
		o.wakeUp()
	}
	o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Passed{Passed: &clusterpb.SessionsPassed{}}})
}

// forwardReturned sends an earlier owner's sessions to the owner. Without a confirmation, the backend
// repeats them later.
func (o *owners) forwardReturned(l *backendConn, m *clusterpb.Sessions) {
	o.mu.Lock()
	last := o.dest.ownership()
	owner := o.conns[last.backend]
	hasOwner := owner != nil && owner.heldOwnership == last
	o.mu.Unlock()
	if !hasOwner || m.GetGeneration() != last.generation {
		return
	}

	select {
	case owner.sessionsOut <- &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Returned{Returned: m}}:
	case <-time.After(aliveInterval): // the sender's heartbeats wait behind this message
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_ReturnPassed{ReturnPassed: &clusterpb.SessionsPassed{}}})
}
