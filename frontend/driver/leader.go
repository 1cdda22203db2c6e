package driver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/raftstate/ledger"
)

// commands are the operations that a leader can request from a router.
type commands interface {
	FastTier(ctx context.Context) ([]i2p.Hash, error)
	Gateways(ctx context.Context) ([]i2p.Hash, error)
	BuildNext(ctx context.Context, hops []i2p.Hash, inbound bool) error
	Tunnels(ctx context.Context) (in, out []link.Tunnel, err error)
	PublishLeaseSet(ctx context.Context, signed []byte) error
}

// A tokenCheck checks and records a LeaseSet's fencing token.
type tokenCheck func(generation, term, seq uint64) error

// SetLeader sets the function that sends reports and replies to the leader. nil means that there is
// no leader: the router then chooses its own hops, and all other orders stay in effect. It revokes a Loan.
func (d *Driver) SetLeader(send func(*controlpb.FromRouter)) {
	d.loanMu.Lock()
	defer d.loanMu.Unlock()
	if d.loan != nil {
		d.loan.revoked()
		d.loan = nil
	}
	d.setLeader(send)
}

func (d *Driver) setLeader(send func(*controlpb.FromRouter)) {
	d.update(func() {
		d.leader = send
		d.edges.inherited = d.edges.siteHasEdge
		d.cancelRequestsLocked()
	})
	d.report()
}

func (d *Driver) cancelRequestsLocked() {
	for _, cancel := range d.requests {
		cancel()
	}
}

// Handle processes a message from the leader. Requests are answered asynchronously.
func (d *Driver) Handle(m *controlpb.ToRouter) {
	if orders := m.GetOrders(); len(orders.GetKey()) == 32 {
		d.handleOrders(orders)
	}
	if m.GetRequest() != nil {
		d.handleRequest(m.GetRequest(), d.accept)
	}
}

func (d *Driver) handleOrders(o *controlpb.RouterOrders) {
	ls := o.GetLeaseSet()
	isNewest := ls != nil && d.accept(o.GetGeneration(), ls.GetTerm(), ls.GetSeq()) == nil

	d.update(func() {
		spec, raised := d.config.Spec(int(o.GetTunnels()), int(o.GetHops()))
		hasNewHops := d.orders == nil || d.orders.GetHops() != o.GetHops()
		if raised && hasNewHops {
			d.log.Warn(ShorterTunnelsWarning, "inbound", spec.Inbound.Length, "outbound", spec.Outbound.Length)
		}

		d.orders = o
		d.status.Draining = o.GetDraining()
		d.edges.applyOrders(o)
		if isNewest {
			d.status.Generation = o.GetGeneration()
			d.status.LeaseSet = ls
		}
		if bytes.Compare(o.GetFence(), d.status.Fence) > 0 {
			d.status.Owner = o.GetOwner()
			d.status.Fence = o.GetFence()
		}

		// A new leader discovers the routers one at a time, so siblings are removed from the list
		// only after the leader has signed a LeaseSet. They must be removed then; otherwise a
		// hostile frontend could exclude any number of peers by reporting them as siblings.
		siblings := ctlwire.ParseHashes(o.GetSiblings())
		for _, known := range d.siblings {
			if ls == nil && !slices.Contains(siblings, known) {
				siblings = append(siblings, known)
			}
		}
		d.siblings = siblings[:min(len(siblings), ledger.MaxFrontends)]
	})
	d.dropFormerOwner()
}

func (d *Driver) handleRequest(q *controlpb.RouterRequest, accept tokenCheck) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if cancel := d.requests[q.GetId()]; cancel != nil {
		cancel()
	}

	leader := d.leader
	if leader == nil || q.GetMethod() == controlpb.RouterRequest_METHOD_CANCEL {
		return
	}

	ctx, cancel := context.WithCancel(context.Background())
	d.requests[q.GetId()] = cancel
	go func() {
		defer cancel()
		reply := &controlpb.RouterReply{Id: q.GetId()}
		err := d.execute(ctx, q, accept, reply)
		reply.Error = ctlwire.Text(err)
		reply.NotFound = errors.Is(err, i2p.ErrNotFound)
		reply.NotNeeded = errors.Is(err, link.ErrNotNeeded)

		d.mu.Lock()
		delete(d.requests, q.GetId())
		d.mu.Unlock()
		leader(&controlpb.FromRouter{Reply: reply})
	}()
}

func (d *Driver) execute(ctx context.Context, q *controlpb.RouterRequest, accept tokenCheck, reply *controlpb.RouterReply) (err error) {
	current := d.session.Load()
	if current == nil {
		return link.ErrNoTunnel
	}

	switch s := *current; q.GetMethod() {
	case controlpb.RouterRequest_METHOD_GET_FAST_TIER:
		peers, err := s.FastTier(ctx)
		reply.Peers = ctlwire.HashMessages(peers)
		return err
	case controlpb.RouterRequest_METHOD_GET_GATEWAYS:
		peers, err := s.Gateways(ctx)
		reply.Peers = ctlwire.HashMessages(peers)
		return err
	case controlpb.RouterRequest_METHOD_CREATE_TUNNEL:
		return s.BuildNext(ctx, ctlwire.ParseHashes(q.GetHops()), q.GetInbound())
	case controlpb.RouterRequest_METHOD_GET_TUNNEL_POOL:
		in, out, err := s.Tunnels(ctx)
		reply.Inbound = tunnelMessages(in)
		reply.Outbound = tunnelMessages(out)
		return err
	case controlpb.RouterRequest_METHOD_PUBLISH_LEASE_SET:
		ls := q.GetInstall()
		if err := accept(ls.GetGeneration(), ls.GetTerm(), ls.GetSeq()); err != nil {
			return err
		}
		return s.PublishLeaseSet(ctx, ls.GetLeaseSet())
	case controlpb.RouterRequest_METHOD_FIND_LEASE_SET:
		if len(q.GetDestinationHash()) == i2p.HashSize {
			reply.LeaseSet, err = s.FindSigned(ctx, i2p.Hash(q.GetDestinationHash()))
			return err
		}
	}
	return fmt.Errorf("request %v: %w", q.GetMethod(), i2p.ErrInvalid)
}

// maxTunnels limits the number of tunnels in a reply, so that a faulty router's list still fits in
// a message.
const maxTunnels = 64

func tunnelMessages(tunnels []link.Tunnel) (messages []*controlpb.RouterReply_Tunnel) {
	for _, t := range tunnels[:min(len(tunnels), maxTunnels)] {
		messages = append(messages, &controlpb.RouterReply_Tunnel{Hops: t.Hops, EndMs: t.Ends.UnixMilli()})
	}
	return messages
}
