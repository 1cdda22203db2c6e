package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/replica"
)

// lead waits until the member leads, and then holds the data for as long as it does.
func (s *session) lead(ctx context.Context, m *replica.Member) error {
	if err := s.awaitStop(ctx); err != nil {
		return err
	}
	s.endCheckout()

	h, err := m.Lead(ctx)
	if err != nil {
		return err
	}
	defer h.Close()
	if reason := s.objection(s.agent.currentFacts()); reason != "" && s.giveWay(ctx, m, reason) {
		return nil
	}

	t, err := s.checkOut(m, h)
	if err != nil {
		return fmt.Errorf("check out the replicated data: %w", err)
	}
	s.setProblem(nil)
	s.log.Info("this machine holds the replicated data", "term", h.Term())
	return s.hold(ctx, t)
}

func (s *session) beginCheckout() (dir string, err error) {
	dir, kept, err := s.store.BeginCheckout(s.ctx)
	if kept != "" {
		s.log.Warn("files kept that the replicated data lacks", "dir", kept)
	}
	return dir, err
}

func (s *session) checkOut(m *replica.Member, h *replica.Holder) (*tenure, error) {
	dir, err := s.beginCheckout()
	if err != nil {
		return nil, err
	}

	t := &tenure{member: m, holder: h, dir: dir, store: s.store, began: time.Now()}
	if err := t.Revert(); err != nil {
		return nil, err
	}
	t.Resume(m.Status().Cut.Label)
	return t, nil
}

// hold lets the plugin run until the holder ends. A group that is dissolved leaves it running.
func (s *session) hold(ctx context.Context, t *tenure) error {
	defer s.store.Use()()
	s.store.SetKeeper(t)
	s.agent.update(func() {
		s.tenure = t
		s.figures = figures{}
	})

	ctx, cancel := context.WithCancelCause(ctx)
	var tasks sync.WaitGroup
	tasks.Go(func() { s.keepMembers(ctx, t.member) })
	tasks.Go(func() {
		select {
		case <-t.holder.Done():
			cancel(t.holder.Err())
		case <-ctx.Done():
		}
	})
	s.watchTenure(ctx, t)
	err := context.Cause(ctx)
	cancel(nil)
	tasks.Wait()

	if errors.Is(context.Cause(s.ctx), errDissolved) && t.holder.Err() == nil {
		t.isDissolved.Store(true)
		s.log.Info("the data is no longer replicated")
		return nil
	}
	s.agent.update(func() {
		s.tenure = nil
		s.mustStop = false
		s.isSynced = false
	})
	s.log.Info("this machine no longer holds the replicated data", "reason", err)
	return err
}

// permitTimeout is how long a holder waits for its permit, and how long after giving way it does so again.
const permitTimeout = 20 * time.Second

// watchTenure passes the lead on when that is due, and prepares a dissolution, until ctx is canceled.
func (s *session) watchTenure(ctx context.Context, t *tenure) {
	permittedAt := time.Now()
	for retry.Sleep(ctx, followInterval) {
		f := s.agent.currentFacts()
		if f.HasPermit || f.IsStarting {
			permittedAt = time.Now()
		}

		reason := s.objection(f)
		switch err := t.holder.Stats().Err; {
		case time.Since(permittedAt) > permitTimeout:
			reason = "it has had no permit for " + permitTimeout.String()
		case errors.Is(err, replica.ErrNoSpace):
			reason = err.Error()
		}

		switch {
		case f.Move.To != "" && f.Move.ID != s.agent.MoveReport().ID:
			s.move(t.member, f.Move)
		case reason != "" && s.giveWay(s.ctx, t.member, reason):
		case f.Wanted != s.store.Name():
			s.syncCheckout(t)
		default: // the key may have returned before the group was dissolved
			s.agent.update(func() { s.isSynced = false })
		}
	}
}

// whyIneligible returns why this machine may not hold the data, or "". Being missing from the hosts is no reason:
// a leader that has no report of a new connection yet leaves the machine out.
func (f Facts) whyIneligible() string {
	switch {
	case !slices.Contains(f.OwnServices, f.Group.GetService()):
		return "it lacks the service"
	case slices.Contains(f.Group.GetHosts(), f.Self) && !slices.Contains(f.Group.GetEligible(), f.Self):
		return "it is drained, unlisted or failing"
	}
	return ""
}

// objection returns why another voter should hold the data, or "".
func (s *session) objection(f Facts) string {
	reason := f.whyIneligible()
	s.agent.update(func() {
		if s.agent.isLeaving {
			reason = "it is stopping"
		}
	})
	return reason
}

// successor returns the best other voter that can hold the data now, or "". If the plugin does not start here, the second
// of two members will do, although it has no vote.
func (s *session) successor(m *replica.Member) string {
	f := s.agent.currentFacts()
	members := m.Status().Members
	for _, name := range f.Group.GetEligible() {
		canHold := func(m replica.MemberStatus) bool {
			return m.Machine == name && m.IsCurrent && (m.IsVoter || f.StartErr != nil)
		}
		if name != s.self && slices.ContainsFunc(members, canHold) {
			return name
		}
	}
	return ""
}

// giveWay passes the lead to the successor, if there is one, and reports whether it has.
func (s *session) giveWay(ctx context.Context, m *replica.Member, reason string) bool {
	var isLeaving bool
	s.agent.update(func() { isLeaving = s.agent.isLeaving })
	to := s.successor(m)
	if to == "" || (time.Since(s.transferredAt) < permitTimeout && !isLeaving) {
		return false
	}

	s.log.Info("passing the replicated data on", "to", to, "reason", reason)
	err := s.transfer(ctx, m, to, func(string) {})
	s.transferredAt = time.Now()
	if err != nil {
		s.log.Warn("cannot pass the replicated data on", "to", to, "err", err)
	}
	s.agent.update(func() {
		s.mustStop = s.tenure != nil && (isLeaving || err == nil)
		s.hasTriedToLeave = isLeaving
	})
	return err == nil
}

// move carries out the order of a drain or a choice.
func (s *session) move(m *replica.Member, order fence.Move) {
	a := s.agent
	a.update(func() { a.move = fence.MoveReport{ID: order.ID} })
	err := s.transfer(s.ctx, m, order.To, func(step string) {
		a.update(func() {
			a.move.Step = "visitors wait: " + step
			a.move.Paused = true
		})
	})
	if err == nil {
		return
	}

	s.log.Warn("move failed", "to", order.To, "err", err)
	a.update(func() {
		a.move.Err = err.Error()
		s.mustStop = false
	})
}

// MoveReport returns the progress of the last move.
func (a *Agent) MoveReport() fence.MoveReport {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.move
}

// transfer stops the plugin, commits what it has saved, and passes the lead on. It leaves s.mustStop set.
func (s *session) transfer(ctx context.Context, m *replica.Member, to string, report func(step string)) error {
	var t *tenure
	s.agent.update(func() {
		t = s.tenure
		s.mustStop = t != nil
	})
	if t != nil {
		report("stopping the plugin")
		if err := s.awaitStop(ctx); err != nil {
			return err
		}
		report("sending the last changes")
		t.commitLast(ctx, s.log)
	}

	report("starting the plugin on " + to)
	return m.Transfer(ctx, to)
}

// syncCheckout puts the state directory on the disk, so that it can be the only copy.
func (s *session) syncCheckout(t *tenure) {
	var isSynced bool
	s.agent.update(func() { isSynced = s.isSynced })
	if isSynced {
		return
	}

	err := dircopy.Sync(t.dir)
	s.setProblem(err)
	s.agent.update(func() { s.isSynced = err == nil })
}

const (
	// maxMembers is the size of a group that survives the loss of one.
	maxMembers = 3
	// membersInterval is how often the holder compares the members with the machines.
	membersInterval = time.Second
)

// keepMembers adds and removes members, until ctx is canceled.
func (s *session) keepMembers(ctx context.Context, m *replica.Member) {
	for retry.Sleep(ctx, membersInterval) {
		f := s.agent.currentFacts()
		if f.Group.GetState() != controlpb.Group_STATE_FORMED {
			continue
		}
		if _, err := m.SetMembers(ctx, wantedMembers(m.Status().Members, f)); err != nil {
			s.log.Debug("cannot change the group's members", "err", err) // the status shows what is missing
		}
	}
}

// wantedMembers keeps the members that are still in the cluster, present or not, and fills up with the best machines.
func wantedMembers(members []replica.MemberStatus, f Facts) []string {
	var candidates []string
	for _, m := range members {
		if slices.Contains(f.Backends, m.Machine) {
			candidates = append(candidates, m.Machine)
		}
	}

	wanted := []string{f.Self}
	for _, name := range append(candidates, f.Group.GetHosts()...) {
		if len(wanted) < maxMembers && !slices.Contains(wanted, name) {
			wanted = append(wanted, name)
		}
	}
	return wanted
}
