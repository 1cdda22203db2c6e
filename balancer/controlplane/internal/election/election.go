// Package election decides which backend owns a Destination, and which one has its live copy if only one
// may serve. It is pure: the leader supplies the facts and the time, and acts on the result.
//
//	e := election.Election{Now: now, Owner: "east", Candidates: connected}
//	if result := e.Decide(); result.Next != "" {
//		appoint(result.Next)
//	}
//
// backend/ownership/DESIGN.md gives the reasons for the rules.
package election

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
)

// An Election holds the facts that one decision rests on.
type Election struct {
	Now time.Time
	// Candidates are the connected backends, the longest connection first.
	Candidates []*Candidate
	// Drained and Known name backends, connected or not.
	Drained, Known []string

	// Owner is the last backend that was appointed, at AppointedAt if this leader did that.
	Owner       string
	AppointedAt time.Time
	// Exclusive means that the ownership lets no other backend serve. Void means that it gets no more
	// permits, and Copied that its sessions have all reached the other backends.
	Exclusive, Void, Copied bool

	// AbsentSince is when the Incumbent disconnected or began to stop. MayReconnect means that a
	// broken connection or a change of the leader can still explain its absence.
	AbsentSince  time.Time
	MayReconnect bool
	// MayReturn means that an absent backend may merely be restarting, or looking for this leader.
	MayReturn bool

	// NoNetwork means that no router is known to reach the network. Only the owner would report that.
	NoNetwork bool

	Choice ledger.Choice
	// OnTrial means that the chosen backend is absent, and that its machine is trying a revision.
	OnTrial bool
	// Requested is the backend that an operator's command is choosing.
	Requested string
	// RequestedCopy identifies the copy that a move has carried to that backend, or is 0.
	RequestedCopy uint64
	// MoveTarget is the backend to which a command is moving the site, or "".
	MoveTarget string
	// NewGroupID is the ID for a group that is founded now. It is 0 if none may be.
	NewGroupID uint64
}

// A Candidate is a connected backend.
type Candidate struct {
	Name  string
	Since time.Time // when it connected

	// These are its settings and abilities.
	Standby, SharesVisitors bool
	List                    []string
	FailoverDelay           time.Duration

	// Owns means that it holds the current ownership. HasSessions is also true if it held that before
	// a restore.
	Owns, HasSessions bool
	// Permitted means that this leader has granted a permit for its ownership.
	Permitted bool
	// LacksSessions means that it has no copies of the sessions, and Lags that they may be seconds old.
	LacksSessions, Lags bool
	Stopping            bool
	ResignedAt          time.Time // zero unless a resignation is pending

	// NoService means that no healthy service would get visitors if it were the owner.
	NoRouter, NoService bool
	// WrongClock means that its machine's clock is a minute or more off.
	WrongClock bool
	// Failed and Busy count its unhealthy services. A clock that refuses visitors counts as a failed one.
	Failed, Busy int
	// OnProbation means that it looked healthy as a standby, but could not serve as the owner.
	OnProbation bool
	// BetterSince is since when Outdoes has been true of it, or zero.
	BetterSince time.Time
	// Recovering means that it has returned from an outage of its own, and has not met the Incumbent
	// since.
	Recovering bool

	// Services are those that can have data, and IsLive means that it has acted as the chosen backend.
	HasData, IsLive bool
	Services        []string
	// Starting means that one of them may be about to create data, and IsFresh that no reply rests on its data yet.
	Starting, IsFresh bool
	// Copy identifies the copy that it can show, unless it records none. IsMissing means that it is chosen, and waits
	// because that is not the live one.
	Copy      *uint64
	IsMissing bool
	// Unexamined means that it has not yet reacted to a lost live copy, or to data without one. LacksData means that it
	// has, and needs a command to serve.
	Unexamined, LacksData bool

	// Group is nil if it cannot replicate data.
	Group *GroupReport
}

// Shows reports whether c has the copy that a Choice has recorded, as far as is known.
func (c *Candidate) Shows(choice ledger.Choice) bool {
	return choice.Copy == 0 || c.Copy == nil || *c.Copy == choice.Copy
}

// CanServe reports whether visitors would be served if c were the owner.
func (c *Candidate) CanServe() bool { return !c.NoRouter && !c.NoService && !c.WrongClock }

// A Decision names the rule that applies.
type Decision string

// These decisions appoint nobody.
const (
	Keep               Decision = "keep the owner"
	NoSuccessor        Decision = "no successor"
	AwaitReconnection  Decision = "await a reconnection"
	AwaitReturn        Decision = "await the chosen backend's return"
	AwaitPreferred     Decision = "await the preferred backend"
	AwaitSessions      Decision = "await the sessions"
	AwaitRelief        Decision = "await a successor that can serve"
	DeclineResignation Decision = "decline the resignation"
)

// These decisions appoint an owner, but leave a live copy where it is.
const (
	Reappoint    Decision = "appoint again"
	LendSessions Decision = "lend the ownership, to get the sessions back"
)

// These decisions replace the Incumbent. Their texts continue its name.
const (
	First            Decision = "had not been chosen"
	ReplaceLost      Decision = "was dead or cut off"
	ReplaceOverdue   Decision = "did not return in time"
	ReplaceFailed    Decision = "had a failed service"
	ReplaceDrained   Decision = "was drained"
	ReplaceUnlisted  Decision = "was no longer listed"
	ReplaceByCommand Decision = "was replaced by a command"
	ReplaceResigned  Decision = "handed the site over"
	ReplaceRestarted Decision = "had restarted"
	ReplaceUnfit     Decision = "could not serve"
)

// A Result is a Decision, and the backend to appoint if there is one.
type Result struct {
	Decision Decision
	Next     string
}

// appoint returns the Result that appoints next, which may be nil.
func appoint(next *Candidate, why Decision) Result {
	if next == nil {
		return Result{Decision: NoSuccessor}
	}
	return Result{why, next.Name}
}

// Decide applies the rules.
func (e *Election) Decide() Result {
	switch {
	case e.Choice.Group.IsActive():
		return e.decideReplicated()
	case e.Choice.Exclusive():
		return e.decideExclusive()
	}
	return e.decideShared()
}

// Incumbent returns the name of the chosen backend, or else the owner's.
func (e *Election) Incumbent() string { return cmp.Or(e.Choice.Chosen, e.Owner) }

// Find returns the named Candidate, or nil.
func (e *Election) Find(name string) *Candidate {
	for _, c := range e.Candidates {
		if c.Name == name {
			return c
		}
	}
	return nil
}

// Outdoes reports whether c could serve visitors that the Incumbent cannot. For a live copy, routers do
// not count, since any machine's can carry its visitors, and neither does a busy service. Failures are
// counted, so that a service that is down everywhere does not prevent the failover of another.
func (e *Election) Outdoes(c *Candidate) bool {
	incumbent := e.Find(e.Incumbent())
	switch {
	case incumbent == nil:
		return false
	case e.Choice.Exclusive():
		return !c.WrongClock && c.Failed+c.Busy < incumbent.Failed
	case e.NoNetwork:
		return false
	case incumbent.WrongClock && incumbent.SharesVisitors && c.SharesVisitors: // its own service can go on serving
		return !c.NoRouter && !c.WrongClock
	}
	return c.CanServe() && !incumbent.CanServe()
}

// Objection returns why c must not be the owner while another backend can, or "".
func (e *Election) Objection(c *Candidate) string {
	servesAlone := e.Choice.Exclusive() || !c.SharesVisitors
	switch {
	case servesAlone && slices.Contains(e.Drained, c.Name):
		return "the backend is drained"
	case servesAlone && e.Choice.IsUnsettled() && c.LacksData && c.Name != e.Requested:
		return "the backend lacks the data"
	case !e.Choice.Exclusive():
		return ""
	case e.Choice.Lost && c.Name == e.Requested:
		return ""
	case !e.IsListed(c.Name):
		return "one-at-a-time does not list it"
	case c.Name == e.Requested, c == e.GroupLeader():
		return ""
	case e.mayLackData(c), e.Choice.HasData() && c.Name != e.Choice.Chosen:
		return "the backend may lack the data"
	}
	return ""
}

// Best returns the best Candidate that may be appointed, or nil.
func (e *Election) Best() *Candidate { return e.bestOf(func(*Candidate) bool { return true }) }

// bestOf is like Best, for the candidates that qualify. Of equals it prefers the longest connection,
// which has copied the most sessions.
func (e *Election) bestOf(qualifies func(*Candidate) bool) (best *Candidate) {
	for _, c := range e.Candidates {
		if c.Stopping || e.Objection(c) != "" || !qualifies(c) {
			continue
		}
		if best == nil || slices.Compare(e.rank(c), e.rank(best)) < 0 {
			best = c
		}
	}
	return best
}

// Ranked returns the Candidates, the best first.
func (e *Election) Ranked() []*Candidate {
	return slices.SortedStableFunc(slices.Values(e.Candidates), func(a, b *Candidate) int { return slices.Compare(e.rank(a), e.rank(b)) })
}

// MinSuccessors is the number of standbys that get copies of the sessions. With two, the sessions survive
// the loss of any two machines.
const MinSuccessors = 2

// Successors returns the backends that need copies of the Owner's sessions: those that would be appointed
// first, and those that are about to be.
func (e *Election) Successors() (names []string) {
	drawbacks := func(c *Candidate) []int {
		return append([]int{count(c.Stopping), count(e.Objection(c) != "")}, e.rank(c)...)
	}
	standbys := slices.DeleteFunc(slices.Clone(e.Candidates), func(c *Candidate) bool { return c.Name == e.Owner })
	slices.SortStableFunc(standbys, func(a, b *Candidate) int { return slices.Compare(drawbacks(a), drawbacks(b)) })
	for i, c := range standbys {
		if i < MinSuccessors || c.Name == e.Choice.Chosen || c.Name == e.Requested {
			names = append(names, c.Name)
		}
	}
	return names
}

// rank returns c's drawbacks, the most important first.
func (e *Election) rank(c *Candidate) []int {
	if e.Choice.Exclusive() {
		return []int{count(c.NoRouter), count(c.WrongClock), c.Failed + c.Busy, slices.Index(e.Choice.Machines, c.Name)}
	}
	return []int{
		count(c.NoRouter), count(c.WrongClock), count(c.NoService), count(c.OnProbation),
		count(c.Standby), count(!c.SharesVisitors), count(c.LacksSessions), count(c.Lags),
	}
}

func count(drawback bool) int {
	if drawback {
		return 1
	}
	return 0
}

// hasLasted reports whether something that began at since, unless that is zero, has lasted for d.
func (e *Election) hasLasted(since time.Time, d time.Duration) bool {
	return !since.IsZero() && e.Now.Sub(since) >= d
}

// resignTimeout is how long a resignation waits for a successor that can serve. It allows for one more
// health report from each standby.
const resignTimeout = 800 * time.Millisecond

// relieve decides on a resignation. An owner that keeps running is relieved only by a backend that can
// serve.
func (e *Election) relieve(owner *Candidate) Result {
	next := e.bestOf(func(c *Candidate) bool { return c != owner })
	switch {
	case owner.Stopping, next != nil && next.CanServe():
		return appoint(next, ReplaceResigned)
	case e.hasLasted(owner.ResignedAt, resignTimeout):
		return Result{Decision: DeclineResignation}
	}
	return Result{Decision: AwaitRelief}
}
