package election

import (
	"slices"
	"time"
)

// UnfitTimeout is how long the owner of a site without a live copy must be unable to serve, while another
// backend could, before it is replaced. A fault that affects all backends shows on all of them within
// this time.
const UnfitTimeout = 4 * time.Second

// firstStartTimeout is how long the first owner's services may take to show whether they have data. That would need
// a second appointment, which loses the first visitors' handshakes.
const firstStartTimeout = 3 * time.Second

// decideShared decides for a site that any backend may serve. Replacing its owner is cheap, but is never
// done merely because another backend has become a better candidate, so the ownership does not flap.
func (e *Election) decideShared() Result {
	owner, next := e.Find(e.Owner), e.Best()
	switch {
	case owner == nil && e.MayReconnect:
		return Result{Decision: AwaitReconnection}
	case e.Owner == "" && next != nil && next.Starting && !e.hasLasted(next.Since, firstStartTimeout):
		return Result{Decision: AwaitPreferred}
	case owner == nil:
		return e.succeed(ReplaceLost)
	case e.Objection(owner) != "" && next != nil:
		return appoint(next, ReplaceDrained)
	case !owner.Owns:
		return e.renewShared(owner)
	case e.Exclusive: // one-at-a-time was disabled
		return appoint(owner, Reappoint)
	case !owner.ResignedAt.IsZero():
		return e.relieve(owner)
	case next != nil && !next.OnProbation && e.hasLasted(next.BetterSince, UnfitTimeout):
		return appoint(next, ReplaceUnfit)
	}
	return Result{Decision: Keep}
}

// renewShared decides on an owner that does not hold its ownership. After a restore it has the newest
// sessions; after a restart the others have them. A restore also detaches all frontends briefly, so the
// owner's health is left to UnfitTimeout.
func (e *Election) renewShared(owner *Candidate) Result {
	inService := !owner.Stopping && e.Objection(owner) == ""
	if inService && owner.HasSessions {
		return appoint(owner, Reappoint)
	}
	return e.succeed(ReplaceRestarted)
}

// copiesTimeout is how long after the first backend has connected a new leader waits for one with current
// copies of the sessions. That one may first have to give up dialing the lost leader.
const copiesTimeout = 5 * time.Second

// succeed appoints the successor of an owner that cannot hand its sessions over.
func (e *Election) succeed(why Decision) Result {
	if e.awaitsCurrentCopies() {
		return Result{Decision: AwaitSessions}
	}
	return appoint(e.Best(), why)
}

// awaitsCurrentCopies reports whether the best candidate lacks current copies of the sessions, while a backend that
// may have them can still connect. Those of another candidate do not help, such as a restarted owner that cannot serve yet.
func (e *Election) awaitsCurrentCopies() bool {
	best := e.Best()
	hasCurrentCopies := best != nil && !best.LacksSessions && !best.Lags
	if len(e.Candidates) == 0 || hasCurrentCopies {
		return false
	}

	isMissing := func(name string) bool { return name != e.Owner && e.Find(name) == nil }
	hasHadOwner := e.Owner != ""
	return hasHadOwner && slices.ContainsFunc(e.Known, isMissing) && !e.hasLasted(e.Candidates[0].Since, copiesTimeout)
}
