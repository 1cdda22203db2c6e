package controlplane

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

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/reload"
	"github.com/onelease/onelease/internal/retry"
)

// This file runs the moves that a drain or a choice needs.

const (
	// progressInterval is how often a command learns how far a move is.
	progressInterval = 500 * time.Millisecond
	// sourceTimeout is how long a drain waits for a machine to check its data. A command waits 30 s for any progress.
	sourceTimeout = 15 * time.Second
)

// A carriage is a move that a command has yet to order.
type carriage struct {
	dest *destination
	from string
	// targets are tried in turn.
	targets []string
}

// Carry implements nodepb.NodesServer.
func (s nodeService) Carry(r *nodepb.CarryRequest, stream grpc.ServerStreamingServer[nodepb.CarryProgress]) error {
	ctx := stream.Context()
	if err := s.node.requireLeader(ctx); err != nil {
		return err
	}
	if err := s.node.flushSources(ctx, r, stream.Send); err != nil {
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

// flushSources lets the plugins save that would otherwise leave their memory's data behind, since their site has no files yet.
func (n *Node) flushSources(ctx context.Context, r *nodepb.CarryRequest, send func(*nodepb.CarryProgress) error) error {
	named, _ := n.lookup(r.GetDestination()) // planChoice reports a failure
	for _, d := range n.destinations() {
		c := carriage{dest: d, from: d.owners.unsavedSource()}
		isLeft := c.from == r.GetFrom() || (r.GetFrom() == "" && d == named && c.from != r.GetTo())
		if c.from == "" || !isLeft {
			continue
		}
		if err := c.flush(ctx, send); err != nil {
			return c.refusal(err)
		}
	}
	return nil
}

// unsavedSource returns the chosen backend if it has no data, but may have some once its plugins stop. Otherwise it returns "".
func (o *owners) unsavedSource() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	choice := o.choiceLocked()
	l := o.conns[choice.Chosen]
	if l == nil || choice.HasData() {
		return ""
	}
	if !l.health.GetPlacement().GetMaySave() {
		return ""
	}
	return l.name
}

// flush restarts the source's plugins. It sends empty progress meanwhile, since they may take long to stop.
func (c carriage) flush(ctx context.Context, send func(*nodepb.CarryProgress) error) error {
	done := make(chan error, 1)
	go func() {
		result, err := c.dest.node.reloads.send(ctx, c.dest.backendIdentity(c.from), reload.Flush.Order(""))
		if reason := result.GetError(); reason != "" {
			err = errors.New(graphicText(reason, maxReasonLength))
		}
		done <- err
	}()

	for {
		select {
		case err := <-done:
			return err
		case <-time.After(sourceTimeout):
			_ = send(&nodepb.CarryProgress{}) // a failure cancels ctx
		}
	}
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
	lacksHolder := e.Choice.Group.IsActive() && e.GroupLeader() == nil
	if !leavesData(e, to) || e.Choice.Lost || lacksHolder || e.Find(from) == nil || e.Find(to) == nil {
		return nil, nil
	}

	for deadline := time.Now().Add(listTimeout); !d.owners.facts().IsListed(to) && time.Now().Before(deadline); {
		if !retry.Sleep(ctx, recheckInterval) {
			return nil, grpcError(ctx.Err())
		}
	}
	return []carriage{{dest: d, from: from, targets: []string{to}}}, nil
}

// planDrain returns the moves that leave a backend without data. It fails if any site is known to prevent the drain.
func (n *Node) planDrain(ctx context.Context, r *nodepb.CarryRequest) (all []carriage, err error) {
	for _, d := range n.destinations() {
		if !hasLiveData(d.issued().Choice, r.GetFrom()) {
			continue
		}
		c := carriage{dest: d, from: r.GetFrom()}
		c.targets, err = d.owners.moveTargets()
		if err != nil {
			return nil, c.refusal(err)
		}
		all = append(all, c)
	}

	list, _ := n.nodes.compile(true)
	if err := n.checkDrain(list, r.GetFrom(), r.GetDropData(), all); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	for _, c := range all {
		if err := c.askSource(ctx); err != nil {
			return nil, c.refusal(err)
		}
	}
	return all, nil
}

// askSource returns why the backend with the data would refuse the move. Without a reply, the move itself finds out.
func (c carriage) askSource(ctx context.Context) error {
	result, _ := c.dest.node.reloads.send(ctx, c.dest.backendIdentity(c.from), reload.CheckMove.Order(""))
	if reason := result.GetError(); reason != "" {
		return errors.New(graphicText(reason, maxReasonLength))
	}
	return nil
}

func (o *owners) facts() *election.Election {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.factsLocked(o.dest.ownership(), time.Now())
}

// moveTargets returns the backends that the site's data can be carried to, the best first. It fails if there is none.
func (o *owners) moveTargets() (targets []string, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.factsLocked(o.dest.ownership(), time.Now())
	if e.Find(e.Choice.Chosen) == nil {
		return nil, fmt.Errorf("%s has the data, and is not connected: start it", e.Choice.Chosen)
	}

	var objections []error
	for _, c := range e.Ranked() {
		if c.Name == e.Choice.Chosen {
			continue
		}
		if err := o.checkMoveLocked(e, c.Name); err != nil {
			objections = append(objections, err)
		} else {
			targets = append(targets, c.Name)
		}
	}
	if len(targets) == 0 {
		return nil, fmt.Errorf("no other machine can take its data: %s; without a drain, the site waits while %s is down",
			joinErrors(objections), e.Choice.Chosen)
	}
	return targets, nil
}

// joinErrors lists the distinct errors in one line.
func joinErrors(all []error) string {
	var texts []string
	for _, err := range all {
		if !slices.Contains(texts, err.Error()) {
			texts = append(texts, err.Error())
		}
	}
	return cmp.Or(strings.Join(texts, "; "), "none is connected")
}

func (c carriage) refusal(err error) error {
	if errors.Is(err, context.Canceled) {
		return grpcError(err)
	}
	return status.Errorf(codes.FailedPrecondition, "cannot move site %s from %s: %v", c.dest.site(), c.from, err)
}

// run moves the site to the first target that takes it, and returns the last one's error.
func (c carriage) run(ctx context.Context, send func(*nodepb.CarryProgress) error) (err error) {
	for i, to := range c.targets {
		err = c.moveTo(ctx, to, send)
		isLast := i == len(c.targets)-1
		if err == nil || isLast || ctx.Err() != nil || errors.Is(err, errLeaderLost) {
			break
		}
		if !hasLiveData(c.dest.issued().Choice, c.from) { // another command has moved it
			break
		}

		failed := &nodepb.CarryProgress{Site: c.dest.site(), From: c.from, To: to, Failure: err.Error()}
		if err := send(failed); err != nil {
			return err
		}
	}
	return err
}

// moveTo orders a move, and reports on it until it has ended.
func (c carriage) moveTo(ctx context.Context, to string, send func(*nodepb.CarryProgress) error) error {
	o := c.dest.owners
	m, err := o.orderMove(to)
	if err != nil {
		return err
	}
	defer o.cancelMove(m)

	progress := func(done bool) *nodepb.CarryProgress {
		report := o.reportOf(m)
		return &nodepb.CarryProgress{
			Site:      c.dest.site(),
			From:      c.from,
			To:        to,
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
			if err := c.awaitStart(ctx, to, func() error { return send(progress(false)) }); err != nil {
				return err
			}
			return send(progress(true))
		}
	}
}
