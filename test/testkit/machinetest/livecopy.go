package machinetest

import (
	"slices"
	"time"
)

// The referee judges each move of a live copy by what the test has done to the machines, and not by
// the reason that the cluster gives. docs/applications.md has the rules.

const (
	// failoverDelay is how long an application must have failed, and restartLimit how long a cleanly
	// stopped machine must have been away.
	failoverDelay = time.Minute
	restartLimit  = time.Minute
	// reactionTime is how long after a reason has ended the cluster may still act on it.
	reactionTime = 15 * time.Second
)

// A Reason permits a live copy to leave its machine.
type Reason string

// The reasons for a move.
const (
	Dead              Reason = "dead"
	CutOff            Reason = "cut off"
	DiskHung          Reason = "disk hung"
	NotReturned       Reason = "not returned from a stop"
	ApplicationFailed Reason = "application failed"
	WrongClock        Reason = "wrong clock"
	Ordered           Reason = "ordered by the operator"
)

// A Move is a change of the machine that has a site's live copy.
type Move struct {
	From, To string
	Reason   Reason // empty if there was none, which fails the test
}

type liveCopy struct {
	holder    *Machine  // the machine that was last chosen
	requested *Machine  // set during Machine.Choose
	leftAt    time.Time // the holder's first stop since it was last chosen; zero if there was none
	reasons   map[*Machine]datedReason
	moves     []Move
}

type datedReason struct {
	Reason
	heldAt time.Time
}

// Holder returns the machine that has, or last had, the site's live copy.
func (w *World) Holder(s *Site) *Machine {
	w.mu.Lock()
	defer w.mu.Unlock()
	return s.live.holder
}

// Moves returns the moves of the site's live copy.
func (w *World) Moves(s *Site) []Move {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(s.live.moves)
}

// Chosen reports whether the machine considers itself chosen to serve a site.
func (m *Machine) Chosen(s *Site) bool {
	b := m.Backend(s)
	return b != nil && b.Host().Duty().Chosen
}

func (m *Machine) hasStreams(s *Site) bool {
	b := m.Backend(s)
	return b != nil && !b.Host().Idle()
}

func (w *World) checkLiveCopyLocked(s *Site) {
	if len(s.OneAtATime) == 0 {
		return
	}
	if holder := s.live.holder; holder != nil && s.live.leftAt.IsZero() {
		s.live.leftAt = holder.stoppedAt
	}
	w.noteReasonsLocked(s)
	i := slices.IndexFunc(w.Machines, func(m *Machine) bool { return m.Chosen(s) })
	if i < 0 {
		return
	}

	chosen := w.Machines[i]
	if !slices.Contains(s.OneAtATime, chosen.Name) {
		w.violationLocked("%s is chosen for %s, whose list is %v", chosen.Name, s.Name, s.OneAtATime)
	}
	for _, other := range w.Machines {
		if other != chosen && (other.Chosen(s) || other.hasStreams(s)) {
			w.violationLocked("%s serves %s while %s is chosen", other.Name, s.Name, chosen.Name)
			return
		}
	}

	if from := s.live.holder; from != nil && from != chosen {
		move := Move{from.Name, chosen.Name, s.live.reasons[from].Reason}
		s.live.moves = append(s.live.moves, move)
		w.Logf("the live copy of %s has moved: %+v", s.Name, move)
		w.checkMoveLocked(s, move, chosen.applicationLocked(s))
	}
	s.live.holder = chosen
	s.live.leftAt = chosen.stoppedAt
}

func (w *World) checkMoveLocked(s *Site, move Move, successor *Application) {
	if move.Reason == "" {
		w.violationLocked("the live copy of %s has moved from %s to %s without a reason", s.Name, move.From, move.To)
	}
	if move.Reason == ApplicationFailed && successor.hasFailedLocked(reactionTime) {
		w.violationLocked("the live copy of %s has moved from %s to %s, whose application has failed too", s.Name, move.From, move.To)
	}
}

// noteReasonsLocked records why the live copy may leave each machine.
func (w *World) noteReasonsLocked(s *Site) {
	leader := w.leaderLocked()
	for _, m := range w.Machines {
		// Further faults can delay the successor, so a reason lasts until its machine serves again.
		mayBeReplaced := m == s.live.holder && !m.Chosen(s)
		if !mayBeReplaced && time.Since(s.live.reasons[m].heldAt) > reactionTime {
			delete(s.live.reasons, m)
		}

		reason, earlier := w.reasonLocked(s, m, leader), s.live.reasons[m].Reason
		hasStronger := earlier != "" && earlier != ApplicationFailed // that alone needs a healthy successor
		if reason == "" || (reason == ApplicationFailed && hasStronger) {
			continue
		}
		s.live.reasons[m] = datedReason{reason, time.Now()}
	}
}

// reasonLocked returns why the live copy may leave m now, or "". Faults of edges, slow applications,
// full or slow disks and restores are no reasons.
func (w *World) reasonLocked(s *Site, m, leader *Machine) Reason {
	otherRequested := s.live.requested != nil && s.live.requested != m
	stopped := !m.stoppedAt.IsZero()
	switch {
	case m.draining || m.removing || otherRequested:
		return Ordered
	case m.diskHangs():
		return DiskHung
	case leader == nil: // no machine is better off
		return ""
	case !w.LAN.Connected(m.Name, leader.Name):
		return CutOff
	case !m.Runs() && !stopped:
		return Dead
	case stopped && time.Since(s.live.awaySince(m)) >= restartLimit:
		return NotReturned
	case m.hasFailedForClockLocked(s):
		return WrongClock
	case m.applicationLocked(s).hasFailedLocked(failoverDelay):
		return ApplicationFailed
	}
	return ""
}

// awaySince returns when the absence of a stopped machine began. A start does not end the holder's
// absence until it is chosen again.
func (l *liveCopy) awaySince(m *Machine) time.Time {
	if m == l.holder {
		return l.leftAt
	}
	return m.stoppedAt
}
