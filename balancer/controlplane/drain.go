package controlplane

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/ledger"
)

// DrainMachine implements nodepb.NodesServer. If it fails part of the way, it can be repeated.
func (s nodeService) DrainMachine(ctx context.Context, r *nodepb.DrainMachineRequest) (*nodepb.DrainMachineReply, error) {
	n := s.node
	name := r.GetName()
	on := !r.GetOff()
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	n.nodes.changeMu.Lock() // two commands must not each drain the other's replacement
	defer n.nodes.changeMu.Unlock()
	list, _ := n.nodes.compile(true)
	if !slices.Contains(roster.Names(roster.OfRole(list, pki.Backend)), name) {
		return nil, status.Errorf(codes.NotFound, "the cluster has no machine or backend %.80q: see \"onelease status\"", name)
	}
	moved, err := n.drainBackends(ctx, list, r)
	if err != nil {
		return nil, err
	}

	reply := &nodepb.DrainMachineReply{MovedWithoutData: moved}
	for _, f := range roster.OfRole(list, pki.Frontend) {
		if f.GetName() == name || roster.MachineOf(f.GetName(), []string{name}) != name {
			continue
		}
		switch err := n.drain(ctx, f.GetName(), on, r.GetFast()); {
		case err == nil:
			reply.Frontends = append(reply.Frontends, f.GetName())
		case errors.Is(err, balancer.ErrNotMember), errors.Is(err, ledger.ErrUnknownFrontend): // it carries no visitors
		default:
			return nil, status.Errorf(codes.FailedPrecondition, "the change applies to the services of %s, but not to router %s: %v", name, f.GetName(), err)
		}
	}
	return reply, nil
}

// drainBackends is the part of DrainMachine for the services. It returns the sites that move for that reason.
func (n *Node) drainBackends(ctx context.Context, list *nodepb.NodeList, r *nodepb.DrainMachineRequest) (moved []string, err error) {
	name := r.GetName()
	on := !r.GetOff()
	if on == n.store.State().IsDrained(name) {
		return nil, nil
	}

	for _, d := range n.destinations() { // no move may bring data between the check and the drain
		d.owners.stepMu.Lock()
		defer d.owners.stepMu.Unlock()
		if choice := d.issued().Choice; on && choice.Chosen == name && !choice.Lost {
			moved = append(moved, d.site())
		}
	}
	if on {
		if err := n.checkDrain(list, name, r.GetDropData(), nil); err != nil {
			return nil, err
		}
	}

	if _, err := n.store.Apply(ctx, ledger.DrainBackend(name, on)); err != nil {
		return nil, grpcError(err)
	}
	n.cfg.Logger.Info("drain of a machine changed", "name", name, "drained", on)
	n.nodes.drainChanged(name)
	return moved, nil
}

// drain drains a router, or returns it to service, for every Destination that uses it.
func (n *Node) drain(ctx context.Context, frontend string, on, fast bool) error {
	var failed []error
	var unknown error
	known := false
	all := n.destinations()
	for _, d := range all {
		err := d.drain(frontend, on, fast)
		for d.mayBeTooEarly(frontend, err) && retry.Sleep(ctx, recheckInterval) {
			err = d.drain(frontend, on, fast)
		}

		switch {
		case err == nil:
			known = true
		case errors.Is(err, ledger.ErrUnknownFrontend):
			if unknown == nil {
				unknown = err
			}
		case len(all) == 1 || errors.Is(err, balancer.ErrNotMember):
			return err
		default:
			failed = append(failed, fmt.Errorf("Destination %s: %w", d.site(), err))
		}
	}
	switch {
	case len(failed) > 0 && known:
		return fmt.Errorf("%w; the change applies to the other Destinations", errors.Join(failed...))
	case len(failed) > 0:
		return errors.Join(failed...)
	case !known:
		return unknown
	}
	return nil
}

func (d *destination) drain(frontend string, on, fast bool) error {
	b := d.balancer.Load()
	switch {
	case b == nil:
		return ledger.ErrNotLeader
	case on && fast:
		return b.DrainFast(frontend)
	}
	return b.Drain(frontend, on)
}

// mayBeTooEarly reports whether the drain of a frontend may have failed only because the leader or the owner is new.
// A new leader may have heard from no router yet, and a new owner has not reached them.
func (d *destination) mayBeTooEarly(frontend string, err error) bool {
	isLeaderNew, isOwnerNew := d.owners.areNew()
	switch {
	case errors.Is(err, ledger.ErrUnknownFrontend):
		_, isListed := d.node.store.State().Nodes[ledger.NodeID{Role: ledger.RoleFrontend, Name: frontend}]
		return isLeaderNew && isListed
	case errors.Is(err, balancer.ErrLastMember):
		mayReplace := func(r *controlpb.FrontendStatus) bool {
			return r.GetName() != frontend && r.GetAttached() && !r.GetDraining()
		}
		return isLeaderNew || (isOwnerNew && slices.ContainsFunc(d.node.statusOf(d.hash).GetFrontends(), mayReplace))
	}
	return false
}

// connectTimeout is how long a drain waits for the connections of a new leader or owner.
const connectTimeout = 10 * time.Second

// areNew reports whether the leader and the owner are newer than connectTimeout.
func (o *owners) areNew() (leader, owner bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return time.Since(o.leaderSince) < connectTimeout, time.Since(o.appointedAt) < connectTimeout
}

// drainChanged discards what backends have reported about an earlier drain, and sends them the list.
func (l *nodeList) drainChanged(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, c := range l.contacts {
		if id.Name == name {
			c.drainDone = false
		}
	}
	l.wakeUp()
}

// forgetDrain ends the drain of a backend that was removed, unless it serves other Destinations.
func (l *nodeList) forgetDrain(ctx context.Context, id ledger.NodeID) error {
	state := l.node.store.State()
	if id.Role != ledger.RoleBackend || !state.IsDrained(id.Name) {
		return nil
	}
	for other := range state.Nodes {
		if other.Role == ledger.RoleBackend && other.Name == id.Name {
			return nil
		}
	}
	_, err := l.node.store.Apply(ctx, ledger.DrainBackend(id.Name, false))
	return err
}
