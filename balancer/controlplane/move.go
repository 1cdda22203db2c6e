package controlplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
)

// A move carries a site's data from the chosen backend to another. It exists only in the leader's memory:
//
//	ordered --the chosen backend reports ready--> requested --its permit has ended--> committed
//	   \______________________________________________\__anything fails--> ended, with the choice as it was
//
// A backend that has reported ready takes no write until a leader's status lacks the move, and that leader has granted a
// new permit. Neither happens while the move can still be committed.

// acceptTimeout is how long the chosen backend may take to begin a move. It may be restarting after the previous one.
const acceptTimeout = time.Minute

// A move is guarded by owners.mu.
type move struct {
	id        uint64 // it also identifies the copy that the move makes
	from, to  *backendConn
	orderedAt time.Time
	report    *controlpb.MoveReport // the last one; nil before the first
	// err is the result once done is closed.
	err     error
	endedAt time.Time
	done    chan struct{}
}

var errLeaderLost = errors.New("the leader has changed: see onelease status for the machine that serves the site, and repeat the command")

// orderMove begins a move from the chosen backend.
func (o *owners) orderMove(to string) (*move, error) {
	o.stepMu.Lock()
	defer o.stepMu.Unlock()
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.factsLocked(o.dest.ownership(), time.Now())
	switch {
	case !o.node.store.Leader().Self:
		return nil, errLeaderLost
	case o.move != nil:
		return nil, errors.New("another command is moving it to " + o.move.to.name)
	case o.requested != "":
		return nil, errors.New("another command is choosing " + o.requested)
	}
	if err := o.checkMoveLocked(e, to); err != nil {
		return nil, err
	}

	o.move = &move{
		id:        rand.Uint64() | 1,
		from:      o.conns[e.Choice.Chosen],
		to:        o.conns[to],
		orderedAt: e.Now,
		done:      make(chan struct{}),
	}
	o.dest.log.Info("move ordered", "from", e.Choice.Chosen, "to", to)
	return o.move, nil
}

// checkMoveLocked returns why the site's data cannot be carried to a backend now, or nil.
func (o *owners) checkMoveLocked(e *election.Election, to string) error {
	from := e.Choice.Chosen
	for _, name := range []string{from, to} {
		switch c := e.Find(name); {
		case c == nil:
			return fmt.Errorf("%.80q is not connected", name)
		case c.Stopping:
			return fmt.Errorf("%s is stopping", name)
		}
	}

	switch {
	case !e.Choice.HasData() || e.Choice.Lost || from == to:
		return errors.New("the choice has changed: see onelease status")
	case slices.Contains(e.Drained, to):
		return fmt.Errorf("%s is drained", to)
	case !e.IsListed(to):
		return fmt.Errorf("one-at-a-time does not list %s", to)
	case hasTrial(o.node.store.State().Deployment):
		return errors.New("a deployment is in progress: try again when it has finished")
	case e.Choice.Group.IsActive():
		return o.checkTransferLocked(e, to)
	}
	return nil
}

// followMoveLocked ends a move that has failed, and lets the election choose the target of one that is ready.
func (o *owners) followMoveLocked(e *election.Election) {
	m := o.move
	if m == nil {
		return
	}
	if e.Choice.Chosen == m.to.name {
		o.endMoveLocked(nil)
		return
	}

	if report := m.from.health.GetPlacement().GetMove(); report.GetId() == m.id {
		m.report = report
	}
	var err error
	if !e.Choice.Group.IsActive() { // a transfer changes the group on which the check rests
		err = o.checkMoveLocked(e, m.to.name)
	}
	switch {
	case m.report.GetError() != "":
		err = errors.New(m.report.GetError())
	case o.conns[m.from.name] != m.from:
		err = fmt.Errorf("%s has lost its connection to the leader", m.from.name)
	case o.conns[m.to.name] != m.to:
		err = fmt.Errorf("%s has lost its connection to the leader", m.to.name)
	case m.report == nil && e.Now.Sub(m.orderedAt) > acceptTimeout:
		err = fmt.Errorf("%s has not begun within %v", m.from.name, acceptTimeout)
	case e.Choice.Chosen != m.from.name:
		err = fmt.Errorf("%s has taken over instead", e.Choice.Chosen)
	}

	switch {
	case err != nil:
		o.endMoveLocked(err)
	case m.report.GetReady():
		e.Requested = m.to.name
		if e.Find(m.to.name).Copy != nil {
			e.RequestedCopy = m.id
		}
	}
}

// endMoveLocked must not be called while the move's Choice is being stored.
func (o *owners) endMoveLocked(err error) {
	m := o.move
	if m == nil {
		return
	}
	if err != nil {
		o.dest.log.Warn("move ended without a change", "to", m.to.name, "err", err)
	}
	o.move = nil
	o.lastMove = m
	m.err = err
	m.endedAt = time.Now()
	close(m.done)
}

// cancelMove ends a move, unless it has ended already.
func (o *owners) cancelMove(m *move) {
	o.stepMu.Lock()
	defer o.stepMu.Unlock()
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.move != m:
	case o.choiceLocked().Chosen == m.to.name:
		o.endMoveLocked(nil)
	default:
		o.endMoveLocked(context.Canceled)
		o.wakeUp()
	}
}

func (o *owners) reportOf(m *move) *controlpb.MoveReport {
	o.mu.Lock()
	defer o.mu.Unlock()
	return m.report
}

// describeMoveLocked adds the move to the leader's status, from which the two backends learn of it.
func (o *owners) describeMoveLocked(s *controlpb.Status) {
	m := o.move
	if m == nil {
		return
	}
	s.Choice.Move = &controlpb.Move{Id: m.id, To: m.to.name}
	if m.report.GetPaused() {
		reason := fmt.Sprintf("the site is moving from %s to %s: %s", m.from.name, m.to.name, cmp.Or(m.report.GetStep(), "visitors wait"))
		ctlwire.SetOutage(s, controlpb.Cause_CAUSE_MOVE, reason)
	}
}
