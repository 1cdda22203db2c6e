package controlplane

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/plaintext"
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
	if err := checkHello(id, hello); err != nil {
		return err
	}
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
	var sent bulletin
	tick := nextTick()
	timer := time.NewTimer(time.Until(tick))
	defer timer.Stop()
	for {
		var m *clusterpb.ToBackend
		copiesFirst := false
		select {
		case m = <-l.planOut:
		case m = <-l.returnedOut:
		case m = <-l.out:
			copiesFirst = m.GetOwner() != nil // a new owner must have all sessions
		case <-l.copiesDue:
			copiesFirst = true
		case <-l.sendAll:
			m = &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_SendAll{SendAll: &clusterpb.SendAll{}}}
		case <-timer.C:
			m = o.heartbeat(l, tick, &sent)
			tick = nextTick()
			timer.Reset(time.Until(tick))
			copiesFirst = o.hasOverdueCopies(l)
		case err := <-recvErr:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-l.done:
			return status.Errorf(codes.Aborted, "stream of backend %s closed: the backend reconnected or timed out, or this balancer is no longer the leader", l.name)
		}

		var err error
		if copiesFirst {
			err = o.sendCopies(l, stream)
		}
		if m != nil && err == nil {
			err = stream.Send(m)
		}
		if err != nil {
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
		l.keepalive.Received()
		switch kind := m.GetKind().(type) {
		case *clusterpb.FromBackend_Alive:
			l.keepalive.SetPeerWitnessed(kind.Alive.GetWitnessed())
			o.mu.Lock()
			l.health = cmp.Or(withPlainErrors(kind.Alive.GetHealth()), l.health)
			o.mu.Unlock()
		case *clusterpb.FromBackend_Plan:
			o.handlePlan(l, kind.Plan)
		case *clusterpb.FromBackend_Permit:
			o.handlePermit(l, kind.Permit)
		case *clusterpb.FromBackend_Sessions:
			o.forward(l, kind.Sessions)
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

// withPlainErrors makes each error in a backend's report one printable line.
func withPlainErrors(h *controlpb.Health) *controlpb.Health {
	if h != nil {
		h.RoutersError = plaintext.Line(h.GetRoutersError())
		h.ServiceError = plaintext.Line(h.GetServiceError())
	}
	return h
}
