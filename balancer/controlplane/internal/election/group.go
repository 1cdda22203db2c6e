package election

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
)

// While a group replicates a site's data, it is the only authority: the choice follows its leader, and no other rule
// moves it.

// A GroupReport has the fields of controlpb.GroupReport that decide anything.
type GroupReport struct {
	Wanted          string
	Declines        bool
	Number, ID      uint64
	Service         string
	Term, Committed uint64
	IsSynced        bool
	// Voters counts the members with a vote.
	Voters int
	// CannotStart means that it has a start_error.
	CannotStart bool
}

// fullGroup is the number of voters that survives the loss of one.
const fullGroup = 3

// GroupLeader returns the candidate that leads the Choice's group in the highest term, or nil.
func (e *Election) GroupLeader() (leader *Candidate) {
	g := e.Choice.Group
	if g.State != ledger.Founding && g.State != ledger.Formed {
		return nil
	}

	term := max(g.Term, 1)
	for _, c := range e.Candidates {
		if c.Group != nil && c.Group.ID == g.ID && c.Group.Term >= term {
			leader = c
			term = c.Group.Term
		}
	}
	return leader
}

// Replicated returns the Choice with the candidates' reports on its group applied.
func (e *Election) Replicated() ledger.Choice {
	c := e.Choice
	if stranger := e.memberOfLaterGroup(); stranger != nil {
		c = c.WithData(true)
		c.Chosen = cmp.Or(c.Chosen, stranger.Name)
		c.Group = ledger.Group{Number: stranger.Group.Number, State: ledger.Unknown, Service: stranger.Group.Service}
		return c
	}

	chosen := e.Find(c.Chosen)
	switch {
	case chosen == nil || chosen.Group == nil:
	case c.Group.State == ledger.Dissolved && e.mayFound(chosen):
		c.Group = e.newGroup(chosen.Group.Wanted)
	case chosen == e.GroupLeader():
		return e.followHolder(c, chosen)
	case c.Group.State == ledger.Founding && chosen.Group.Declines:
		c.Group.State = ledger.Dissolved
	}
	return c
}

// memberOfLaterGroup returns a candidate with the files of a group that the state has not recorded, as after a restore.
func (e *Election) memberOfLaterGroup() *Candidate {
	g := e.Choice.Group
	for _, c := range e.Candidates {
		if c.Group == nil || c.Group.Number == 0 {
			continue
		}
		isOther := c.Group.Number == g.Number && c.Group.ID != g.ID && g.State != ledger.Unknown
		if c.Group.Number > g.Number || isOther {
			return c
		}
	}
	return nil
}

func (e *Election) mayFound(chosen *Candidate) bool {
	c := e.Choice
	hasLiveCopy := c.HasData() && !c.Lost && chosen.IsLive && c.Copy != 0 && chosen.Shows(c)
	isWilling := chosen.Group.Wanted != "" && !chosen.Group.Declines && !chosen.Stopping
	return hasLiveCopy && isWilling && e.NewGroupID != 0
}

func (e *Election) newGroup(service string) ledger.Group {
	return ledger.Group{Number: e.Choice.Group.Number + 1, ID: e.NewGroupID, State: ledger.Founding, Service: service}
}

// followHolder records what the chosen backend reports of the group that it leads.
func (e *Election) followHolder(c ledger.Choice, holder *Candidate) ledger.Choice {
	g := &c.Group
	g.Failing = e.failingWith(holder)
	g.State = ledger.Formed
	g.Term = holder.Group.Term
	g.Floor = max(g.Floor, holder.Group.Committed)
	g.HasFailover = holder.Group.Voters == fullGroup
	if c.Copy == 0 && holder.IsLive && holder.Copy != nil {
		c.Copy = *holder.Copy
	}

	// A takeover by a machine with an outdated file must not end the protection.
	wantsGroup := func(other *Candidate) bool { return other.Group != nil && other.Group.Wanted == g.Service }
	if holder.Group.IsSynced && holder.IsLive && !slices.ContainsFunc(e.Candidates, wantsGroup) {
		c.Group = ledger.Group{Number: g.Number, ID: g.ID}
	}
	return c
}

// failingWith returns the next Group.Failing. An outage ends with a holder that stays healthy, or with a change of the
// holder that has another reason.
func (e *Election) failingWith(holder *Candidate) []string {
	c := e.Choice
	failing := c.Group.Failing
	delay := e.FailoverDelay()

	// A new process counts as healthy until its first check.
	isProven := holder.IsLive && !holder.Starting && holder.Failed == 0 && e.hasLasted(time.Unix(int64(c.MovedAt), 0), delay)
	hasOtherReason := holder.Group.Term != c.Group.Term && !slices.Contains(failing, c.MovedFrom)
	isMoving := e.MoveTarget != "" && e.MoveTarget != holder.Name
	if isProven || hasOtherReason || isMoving {
		failing = nil
	}

	isOutdone := slices.ContainsFunc(e.Candidates, func(other *Candidate) bool { return e.hasLasted(other.BetterSince, delay) })
	if (isOutdone || holder.Group.CannotStart) && !isMoving && !slices.Contains(failing, holder.Name) {
		return slices.Concat(failing, []string{holder.Name})
	}
	return failing
}

// isFailing reports whether the service has failed on a backend in the present outage.
func (e *Election) isFailing(name string) bool { return slices.Contains(e.Choice.Group.Failing, name) }

// FoundAnew returns the Choice after an operator has given up the group, in favour of the copy that a candidate has.
func (e *Election) FoundAnew(founder *Candidate) ledger.Choice {
	c := e.ChoiceAfter(Result{ReplaceByCommand, founder.Name})
	c.Copy = 0
	c.Group = e.newGroup(c.Group.Service)
	return c
}

// Hosts returns the names of the candidates that can be members of the group, the best first, and those of them that
// may hold the data.
func (e *Election) Hosts() (hosts, eligible []string) {
	var failing, others []string
	for _, c := range e.Ranked() {
		switch {
		case c.Group == nil || !slices.Contains(c.Services, e.Choice.Group.Service):
		case c.Stopping, !e.IsListed(c.Name), slices.Contains(e.Drained, c.Name):
			others = append(others, c.Name)
		case e.isFailing(c.Name):
			failing = append(failing, c.Name)
		case c.Name == e.Choice.MovedFrom && e.isFailing(e.Choice.Chosen): // the service has run there
			eligible = slices.Insert(eligible, 0, c.Name)
		default:
			eligible = append(eligible, c.Name)
		}
	}
	hosts = slices.Concat(eligible, failing, others)

	// A machine on which the service has failed is better than a leader that may not even try it.
	if leader := e.GroupLeader(); len(eligible) == 0 && leader != nil && slices.Contains(others, leader.Name) {
		return hosts, failing
	}
	return hosts, eligible
}

// decideReplicated decides for a site whose group is active.
func (e *Election) decideReplicated() Result {
	chosen, leader := e.Find(e.Choice.Chosen), e.GroupLeader()
	switch {
	case leader != nil && leader != chosen && !leader.Stopping && e.Objection(leader) == "":
		return appoint(leader, e.whyReplaced(chosen, leader))
	case len(e.Candidates) == 0, e.Choice.Lost && leader != chosen:
		return Result{Decision: NoSuccessor}
	case chosen == nil && e.MayReconnect:
		return Result{Decision: AwaitReconnection}
	case chosen == nil || chosen.Stopping:
		return Result{Decision: AwaitReturn}
	case !chosen.Owns || !e.Exclusive || e.Void:
		return e.restoreOwnership(chosen)
	case !chosen.ResignedAt.IsZero() && chosen.Name == e.Owner:
		return Result{Decision: DeclineResignation}
	}
	return Result{Decision: Keep}
}

// whyReplaced says why the lead has passed from the chosen backend, which may be nil.
func (e *Election) whyReplaced(chosen, leader *Candidate) Decision {
	switch {
	case chosen == nil:
		return ReplaceLost
	case leader.Name == e.MoveTarget:
		return ReplaceByCommand
	case e.isFailing(chosen.Name):
		return ReplaceFailed
	}
	return ReplaceResigned
}
