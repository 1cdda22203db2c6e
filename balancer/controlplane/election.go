package controlplane

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/rtt"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file collects the facts, and keeps the timers, on which package election decides.

const (
	// reconnectTimeout is how long the owner has to reconnect after its connection broke.
	// findTimeout is how long it has to find a new leader once it has noticed the loss of the old
	// one. rejoinTimeout is how much later than the other backends it may return after all have lost
	// the leader. All are extended on high-latency networks.
	reconnectTimeout = 300 * time.Millisecond
	findTimeout      = time.Second
	rejoinTimeout    = 1500 * time.Millisecond
	// restartTimeout is how long any backend may take to restart, or to find a new leader.
	restartTimeout = 30 * time.Second
	// minRoundTrip is the least round-trip time that is assumed for a missing owner.
	minRoundTrip = 50 * time.Millisecond
	// recheckInterval is how often a pending decision is reconsidered.
	recheckInterval = 50 * time.Millisecond
	// probationDuration is how long a backend may not displace an owner if it looked healthy as a
	// standby, but was never able to serve once it became the owner.
	probationDuration = time.Minute
)

// serviceError returns why no healthy service would receive visitors if this backend were the
// owner, or "". The backend's own service may be down while attached backends serve.
func (l *backendConn) serviceError() string {
	if slices.ContainsFunc(l.health.GetShares(), func(s *controlpb.Share) bool { return s.GetServing() && s.GetHealthy() && !s.GetPartial() }) {
		return ""
	}
	return l.health.GetServiceError()
}

// candidate describes the backend for an election.
func (l *backendConn) candidate(last ownership, now time.Time) *election.Candidate {
	h := l.health
	c := &election.Candidate{
		Name:           l.name,
		Since:          l.since,
		Standby:        l.standby,
		SharesVisitors: h.GetSam() != "",
		List:           h.GetPreference(),
		FailoverDelay:  time.Duration(h.GetFailoverDelayMs()) * time.Millisecond,
		Owns:           l.heldOwnership == last,
		HasSessions:    l.heldOwnership.number == last.number,
		LacksSessions:  l.lacksSessions,
		Lags:           l.lags,
		Stopping:       l.health.GetStopping(),
		ResignedAt:     l.resignedAt,
		NoRouter:       h.GetRoutersError() != "",
		NoService:      l.serviceError() != "",
		WrongClock:     l.clockError != 0,
		OnProbation:    now.Before(l.probationUntil),
		BetterSince:    l.betterSince,
		Recovering:     l.recovering,
		HasData:        h.GetDataDirectories() > 0,
		IsLive:         h.GetPlacement().GetLive(),
		Services:       h.GetPlacement().GetServices(),
		Starting:       h.GetPlacement().GetStarting(),
		IsFresh:        h.GetPlacement().GetFresh(),
		IsMissing:      h.GetPlacement().GetMissing(),
		Unexamined:     h.GetSuccession() == controlpb.Health_SUCCESSION_PENDING,
		LacksData:      h.GetSuccession() == controlpb.Health_SUCCESSION_BY_COMMAND,
	}
	if placement := h.GetPlacement(); placement != nil {
		c.Copy = placement.Copy
		c.Group = groupReportOf(placement.GetGroup())
	}
	if h.GetServiceError() != "" {
		c.Busy = int(h.GetBusyServices())
		c.Failed = max(1, int(h.GetFailedServices())) - c.Busy
	}
	if l.refusesVisitors() {
		c.Failed++
	}
	return c
}

// factsLocked returns what the leader knows. It changes no timer.
func (o *owners) factsLocked(last ownership, now time.Time) *election.Election {
	e := &election.Election{
		Now:         now,
		Drained:     o.node.store.State().DrainedBackends,
		Known:       slices.Collect(maps.Keys(o.dest.issued().Delegations)),
		Owner:       last.backend,
		AppointedAt: o.appointedAt,
		Exclusive:   o.dest.isExclusive(),
		Void:        o.permitLocked().void == last,
		Copied:      o.copied == last,
		Choice:      o.choiceLocked(),
		Requested:   o.requested,
		NoNetwork:   o.allInDoubt,
		MayReturn:   now.Sub(o.leaderSince) < restartTimeout || now.Sub(o.droppedAt) < restartTimeout,
	}
	for _, l := range o.conns {
		c := l.candidate(last, now)
		c.Permitted = c.Owns && o.permitLocked().granted == last
		e.Candidates = append(e.Candidates, c)
	}
	slices.SortFunc(e.Candidates, func(a, b *election.Candidate) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Name, b.Name))
	})
	if o.move != nil {
		e.MoveTarget = o.move.to.name
	}
	if o.mayFoundLocked(e) {
		e.NewGroupID = newGroupID()
	}
	if chosen := e.Choice.Chosen; chosen != "" && e.Find(chosen) == nil {
		e.OnTrial = isOnTrial(o.node.store.State().Deployment, chosen)
	}
	return e
}

// A deploymentRecord has the parts of ledger.Deployment.Record that the leader reads. Package rollout defines it.
type deploymentRecord struct {
	Trial struct {
		Machines []string `json:"machines"`
		Admitted int      `json:"admitted"`
	} `json:"trial"`
}

func readDeployment(d ledger.Deployment) (record deploymentRecord) {
	_ = json.Unmarshal(d.Record, &record) // a cluster without revisions has none
	return record
}

// hasTrial reports whether a revision is on trial.
func hasTrial(d ledger.Deployment) bool { return len(readDeployment(d).Trial.Machines) > 0 }

// isOnTrial reports whether a machine has been admitted to the trial of a revision.
func isOnTrial(d ledger.Deployment, machine string) bool {
	trial := readDeployment(d).Trial
	turn := slices.Index(trial.Machines, machine)
	return turn >= 0 && turn < trial.Admitted
}

// electLocked advances the timers, and holds an election. It also returns the delay until the next one.
func (o *owners) electLocked(e *election.Election) (election.Result, time.Duration) {
	o.observeLocked(e)
	var grace time.Duration
	if e.Find(e.Incumbent()) == nil && len(e.Candidates) > 0 {
		grace = o.graceLocked(e.Incumbent(), e.Now)
	}
	e.MayReconnect = grace > 0

	result := e.Decide()
	owner := o.conns[e.Owner]
	switch result.Decision {
	case election.AwaitReconnection:
		return result, min(grace, aliveInterval)
	case election.AwaitPreferred, election.AwaitRelief:
		return result, recheckInterval
	case election.DeclineResignation:
		o.dest.log.Warn("handover declined: no other backend can serve", "backend", owner.name)
		owner.resignedAt = time.Time{}
	case election.ReplaceUnfit:
		o.dest.log.Warn("replacing owner that cannot serve", "backend", owner.name,
			"reason", cmp.Or(owner.clockProblem(), owner.health.GetRoutersError(), owner.health.GetServiceError()))
		if o.unproven {
			owner.probationUntil = e.Now.Add(probationDuration)
		}
	}
	return result, aliveInterval
}

// observeLocked starts and stops the timers, in o and in e.
func (o *owners) observeLocked(e *election.Election) {
	incumbent := e.Find(e.Incumbent())
	present := incumbent != nil && !incumbent.Stopping
	o.lostAt = trueSince(incumbent == nil, o.lostAt, e.Now)
	o.absentSince = trueSince(!present, o.absentSince, e.Now)
	e.AbsentSince = o.absentSince

	for _, c := range e.Candidates {
		l := o.conns[c.Name]
		l.betterSince = trueSince(e.Outdoes(c), l.betterSince, e.Now)
		l.recovering = l.recovering && !present
		c.BetterSince = l.betterSince
	}

	if incumbent == nil || !incumbent.Owns {
		return
	}
	o.ownerSeen = true
	o.ownerRoundTrip = o.conns[incumbent.Name].roundTrip
	if incumbent.CanServe() && e.Now.Sub(o.appointedAt) > election.UnfitTimeout { // an earlier report may predate the appointment
		o.unproven = false
	}
}

// trueSince returns since when a condition has held, or the zero time, given its previous result.
func trueSince(holds bool, previous, now time.Time) time.Time {
	if !holds {
		return time.Time{}
	}
	return cmp.Or(previous, now)
}

// graceLocked returns how much longer the missing owner is awaited. Its absence counts only once
// the leader knows that the fault is not its own, or the previous leader's.
func (o *owners) graceLocked(incumbent string, now time.Time) time.Duration {
	// A new leader does not know the owner's round-trip time, so it estimates the latency from the
	// other balancers and backends.
	members, _ := o.node.store.Members() // none once the store is closed
	roundTrip := max(o.ownerRoundTrip, minRoundTrip)
	if !o.ownerSeen {
		for _, m := range members {
			roundTrip = max(roundTrip, m.RoundTrip)
		}
	}
	if incumbent == "" {
		return max(o.lostAt.Add(reconnectTimeout).Sub(now), o.leaderSince.Add(rtt.Reconnect(findTimeout, roundTrip)).Sub(now))
	}
	deadline := o.lostAt.Add(rtt.Reconnect(reconnectTimeout, o.ownerRoundTrip))
	var witness *backendConn // the longest connection that still works
	for _, l := range o.conns {
		roundTrip = max(roundTrip, l.roundTrip)
		if l.keepalive.Silence() <= 2*aliveInterval+l.roundTrip && (witness == nil || l.since.Before(witness.since)) {
			witness = l
		}
	}
	if witness == nil {
		return recheckInterval
	}
	wait := deadline.Sub(now)
	if !witness.since.Before(o.lostAt) {
		wait = max(wait, witness.since.Add(rtt.Reconnect(rejoinTimeout, roundTrip)).Sub(now))
	}
	if o.ownerSeen {
		return wait
	}
	search := rtt.Silence(silenceTimeout, roundTrip) + findTimeout // it may still be waiting for a leader that hangs
	if isMachineSilent(incumbent, members, o.leaderSince) {
		search = rtt.Reconnect(rejoinTimeout, roundTrip)
	}
	if o.mayServeAloneLocked() {
		search = max(search, loneOwnerTimeout)
	}
	return max(wait, o.leaderSince.Add(search).Sub(now))
}

// wasLostUnseenLocked reports whether a decision replaces a backend whose whole machine had left before this balancer
// became the leader.
func (o *owners) wasLostUnseenLocked(backend string, why election.Decision) bool {
	switch why {
	case election.ReplaceLost:
		members, _ := o.node.store.Members() // none once the store is closed
		return isMachineSilent(backend, members, o.leaderSince)
	case election.ReplaceOverdue:
		return !o.ownerSeen
	}
	return false
}

// isMachineSilent reports whether a backend runs on the machine of a balancer that has not replied
// since the given time. The two have then most likely failed together.
func isMachineSilent(backend string, members []raftstate.Member, since time.Time) bool {
	return slices.ContainsFunc(members, func(m raftstate.Member) bool {
		return !m.Self && m.LastContact.Before(since) && roster.MachineOf(backend, []string{m.ID}) == m.ID
	})
}
