package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/cluster/internal/election"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/internal/retry"
)

// This file runs the moves that a drain or a choice needs.

// progressInterval is how often a command learns how far a move is.
const progressInterval = 500 * time.Millisecond

// A carriage is a move that a command has yet to order.
type carriage struct {
	dest     *destination
	from, to string
}

// Carry implements nodepb.NodesServer.
func (s nodeService) Carry(r *nodepb.CarryRequest, stream grpc.ServerStreamingServer[nodepb.CarryProgress]) error {
	ctx := stream.Context()
	if err := s.node.requireLeader(ctx); err != nil {
		return err
	}
	plan := s.node.planChoice
	if r.GetFrom() != "" {
		plan = s.node.planDrain
	}
	all, err := plan(ctx, r)
	if err != nil {
		return err
	}

	for _, c := range all {
		if err := c.run(ctx, stream.Send); err != nil {
			return c.refusal(err)
		}
	}
	return nil
}

// planChoice returns the move that gives a site to a backend. There is none if Choose would leave no data behind, or
// if it is the one to explain why the data cannot be reached.
func (n *Node) planChoice(ctx context.Context, r *nodepb.CarryRequest) ([]carriage, error) {
	d, err := n.lookup(r.GetDestination())
	if err != nil {
		return nil, err
	}
	e := d.owners.facts()
	from, to := e.Choice.Chosen, r.GetTo()
	if !leavesData(e, to) || e.Find(from) == nil || e.Find(to) == nil {
		return nil, nil
	}

	for deadline := time.Now().Add(listTimeout); !d.owners.facts().IsListed(to) && time.Now().Before(deadline); {
		if !retry.Sleep(ctx, recheckInterval) {
			return nil, grpcError(ctx.Err())
		}
	}
	return []carriage{{dest: d, from: from, to: to}}, nil
}

// planDrain returns the moves that leave a backend without data. It fails unless each site has somewhere to go.
func (n *Node) planDrain(_ context.Context, r *nodepb.CarryRequest) (all []carriage, err error) {
	for _, d := range n.destinations() {
		choice := d.issued().Choice
		if !choice.HasData() || choice.Lost || choice.Chosen != r.GetFrom() {
			continue
		}
		c := carriage{dest: d, from: choice.Chosen}
		c.to, err = d.owners.moveTarget()
		if err != nil {
			return nil, c.refusal(err)
		}
		all = append(all, c)
	}
	return all, nil
}

func (o *owners) facts() *election.Election {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.factsLocked(o.dest.ownership(), time.Now())
}

// moveTarget returns the best backend that the site's data can be carried to.
func (o *owners) moveTarget() (string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.factsLocked(o.dest.ownership(), time.Now())
	if e.Find(e.Choice.Chosen) == nil {
		return "", fmt.Errorf("%s has the data, and is not connected: start it", e.Choice.Chosen)
	}

	var objections []error
	for _, c := range e.Ranked() {
		if c.Name == e.Choice.Chosen {
			continue
		}
		err := o.checkMoveLocked(e, c.Name)
		if err == nil {
			return c.Name, nil
		}
		if !slices.ContainsFunc(objections, func(other error) bool { return other.Error() == err.Error() }) {
			objections = append(objections, err)
		}
	}
	return "", fmt.Errorf("no other machine can take its data: %s; without a drain, the site waits while %s is down",
		joinErrors(objections), e.Choice.Chosen)
}

func joinErrors(all []error) string {
	var texts []string
	for _, err := range all {
		texts = append(texts, err.Error())
	}
	return cmp.Or(strings.Join(texts, "; "), "none is connected")
}

// site returns the name by which a machine's operator knows the site.
func (c carriage) site() string {
	if c.dest.name == FirstDestination {
		return cmp.Or(c.dest.node.info.FirstSite, c.dest.name)
	}
	return c.dest.name
}

func (c carriage) refusal(err error) error {
	if errors.Is(err, context.Canceled) {
		return grpcError(err)
	}
	return status.Errorf(codes.FailedPrecondition, "cannot move site %s from %s: %v", c.site(), c.from, err)
}

// run orders the move, and reports on it until it has ended.
func (c carriage) run(ctx context.Context, send func(*nodepb.CarryProgress) error) error {
	o := c.dest.owners
	m, err := o.orderMove(c.to)
	if err != nil {
		return err
	}
	defer o.cancelMove(m)

	progress := func(done bool) *nodepb.CarryProgress {
		report := o.reportOf(m)
		return &nodepb.CarryProgress{
			Site:      c.site(),
			From:      c.from,
			To:        c.to,
			Step:      report.GetStep(),
			Paused:    report.GetPaused(),
			Done:      done,
			SentBytes: report.GetSentBytes(),
			Warning:   report.GetWarning(),
		}
	}
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for {
		if err := send(progress(false)); err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		case <-m.done:
			if m.err != nil {
				return m.err
			}
			return send(progress(true))
		}
	}
}
