package election

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
)

const (
	// defaultFailoverDelay is how long the chosen backend's service may fail. It is also the least time
	// that the backend has for a restart.
	defaultFailoverDelay = time.Minute
	// introductionTimeout is how long the first choice waits for the preferred backend to report that
	// it can serve, if that has only just connected.
	introductionTimeout = 5 * time.Second
	// loanTimeout is how long a loan waits for the copy of the sessions.
	loanTimeout = 3 * time.Second
)

// decideExclusive decides for a site with one live copy. Moving that can lose data, so it is the last
// resort.
func (e *Election) decideExclusive() Result {
	name := e.Choice.Chosen
	chosen, requested := e.holder(), e.Find(e.Requested)
	switch {
	case requested != nil && requested != chosen:
		return appoint(requested, ReplaceByCommand)
	case e.Choice.IsUnsettled():
		return Result{Decision: NoSuccessor}
	case name == "":
		return e.chooseFirst()
	case slices.Contains(e.Drained, name):
		return appoint(e.Best(), ReplaceDrained)
	case !e.IsListed(name):
		return appoint(e.Best(), ReplaceUnlisted)
	case chosen == nil || chosen.Stopping:
		return e.decideAbsence(chosen != nil)
	case !chosen.Owns || !e.Exclusive || e.Void:
		return e.restoreOwnership(chosen)
	case !chosen.ResignedAt.IsZero():
		return e.relieve(chosen)
	}

	// Each candidate checks its own services while the chosen backend's fail.
	delay := e.FailoverDelay()
	if next := e.bestOf(func(c *Candidate) bool { return !c.NoRouter && e.hasLasted(c.BetterSince, delay) }); next != nil {
		return appoint(next, ReplaceFailed)
	}
	return Result{Decision: Keep}
}

// chooseFirst makes the first choice. It waits for a preferred backend that has not had the time to
// connect, or to show that it can serve.
func (e *Election) chooseFirst() Result {
	next := e.Best()
	if next == nil {
		return Result{Decision: NoSuccessor}
	}

	for _, name := range e.Choice.Machines[:slices.Index(e.Choice.Machines, next.Name)] {
		preferred := e.Find(name)
		isNew := preferred != nil && !e.hasLasted(preferred.Since, introductionTimeout)
		mayBeRestarting := preferred == nil && slices.Contains(e.Known, name) && !e.hasLasted(next.Since, defaultFailoverDelay)
		if isNew || mayBeRestarting {
			return Result{Decision: AwaitPreferred}
		}
	}
	if e.Find(e.Owner) == nil && e.MayReconnect {
		return Result{Decision: AwaitReconnection}
	}
	return appoint(next, First)
}

// decideAbsence decides on a chosen backend that is stopping, or not connected.
func (e *Election) decideAbsence(stopping bool) Result {
	// Unless another backend has kept working, all have had the same outage, and merely return in turn.
	hasWitness := slices.ContainsFunc(e.Candidates, func(c *Candidate) bool { return !c.Recovering })
	// A revision may have crashed the process, which then returns without it.
	expected := stopping || e.Choice.Awaited || e.OnTrial
	switch {
	case len(e.Candidates) == 0:
		return Result{Decision: NoSuccessor}
	case !expected && e.MayReconnect:
		return Result{Decision: AwaitReconnection}
	case e.Choice.HasData() && !e.Choice.Lost:
		return Result{Decision: AwaitReturn}
	case !expected && hasWitness:
		return appoint(e.Best(), ReplaceLost)
	}

	limit := e.returnTimeout()
	if e.hasLasted(e.AbsentSince, limit) && e.hasLasted(e.Candidates[0].Since, limit) {
		return appoint(e.Best(), ReplaceOverdue)
	}
	return Result{Decision: AwaitReturn}
}

// returnTimeout returns how long a chosen backend is awaited.
func (e *Election) returnTimeout() time.Duration {
	return max(e.Choice.FailoverDelay, defaultFailoverDelay)
}

// restoreOwnership makes the chosen backend the owner. If it has lost the sessions in a restart, a standby
// first becomes the owner for a moment, without a permit, because only an owner sends sessions.
func (e *Election) restoreOwnership(chosen *Candidate) Result {
	if e.Owner != chosen.Name {
		isLent := e.Find(e.Owner) != nil && e.Now.Sub(e.AppointedAt) < loanTimeout
		if isLent && !e.Copied {
			return Result{Decision: AwaitSessions}
		}
		return appoint(chosen, Reappoint)
	}
	if chosen.HasSessions || e.Void {
		return appoint(chosen, Reappoint)
	}

	for _, c := range e.Candidates {
		if c.Since.Before(chosen.Since) && !c.Stopping && !c.LacksSessions {
			return appoint(c, LendSessions)
		}
	}
	return appoint(chosen, Reappoint)
}

// ChoiceAfter returns the Choice that must be stored before r takes effect.
func (e *Election) ChoiceAfter(r Result) ledger.Choice {
	c := e.Choice
	chosen := e.holder()
	moves := r.Next != "" && r.Next != c.Chosen && r.Decision != LendSessions
	switch {
	case !c.Exclusive():
	case moves:
		if c.Chosen != "" {
			c.MovedFrom = c.Chosen
			c.MoveReason = c.Chosen + " " + string(r.Decision)
			c.MovedAt = uint32(e.Now.Unix())
		}
		c.Chosen = r.Next
		if !c.Group.IsActive() { // all checkouts of a group are one copy
			c.Copy = e.RequestedCopy
		}
		c.Awaited = false
	case r.Decision == AwaitReturn:
		c.Awaited = true
	case chosen != nil && chosen.Permitted && !chosen.Stopping: // until then it may stop without a word
		c.Awaited = false
	}
	return e.endLoss(c, r)
}

// FailoverDelay returns how long the chosen backend's service may fail.
func (e *Election) FailoverDelay() time.Duration {
	return cmp.Or(e.Choice.FailoverDelay, defaultFailoverDelay)
}
