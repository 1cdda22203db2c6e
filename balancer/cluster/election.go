package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/cluster/roster"
	"github.com/onelease/onelease/internal/lib/rtt"
	"github.com/onelease/onelease/raftstate"
)

// The owner is replaced when it is lost, resigns or cannot serve. It is never replaced merely
// because another backend has become a better candidate, so ownership does not flap.

const (
	// reconnectTimeout is how long the owner has to reconnect after its connection broke.
	// findTimeout is how long it has to find a new leader once it has noticed the loss of the old
	// one. rejoinTimeout is how much later than the other backends it may return after all have lost
	// the leader. All are extended on high-latency networks.
	reconnectTimeout = 300 * time.Millisecond
	findTimeout      = time.Second
	rejoinTimeout    = 1500 * time.Millisecond
	// minRoundTrip is the least round-trip time that is assumed for a missing owner.
	minRoundTrip = 50 * time.Millisecond
	// resignTimeout is how long a resignation waits for a successor that can serve. It allows for one
	// more health report from each standby.
	resignTimeout = aliveInterval + 300*time.Millisecond
	// recheckInterval is how often a pending decision is reconsidered.
	recheckInterval = 50 * time.Millisecond
	// unfitTimeout is how long the owner must be unable to serve, while another backend could,
	// before it is replaced. A fault that affects all backends shows on all of them within this
	// time.
	unfitTimeout = 4 * time.Second
	// probationDuration is how long a backend may not displace an owner if it looked healthy as a
	// standby, but was never able to serve once it became the owner.
	probationDuration = time.Minute
)

// canServe reports whether a backend could serve. Backends of Onelease's first release do not
// report their health.
func (l *backendConn) canServe() bool {
	return l.health.GetRoutersError() == "" && l.serviceError() == ""
}

// serviceError returns why no healthy service would receive visitors if this backend were the
// owner, or "". The backend's own service may be down while attached backends serve.
func (l *backendConn) serviceError() string {
	if slices.ContainsFunc(l.health.GetShares(), func(s *controlpb.Share) bool { return s.GetServing() && s.GetHealthy() && !s.GetPartial() }) {
		return ""
	}
	return l.health.GetServiceError()
}

// stopping reports whether a backend is shutting down. A backend that does not report its health
// resigns for no other reason.
func (l *backendConn) stopping() bool {
	return l.health.GetStopping() || (l.health == nil && !l.resignedAt.IsZero())
}

// electLocked returns the backend to appoint now, or else the delay until the next check.
func (o *owners) electLocked(last ownership, now time.Time) (*backendConn, time.Duration) {
	current, next := o.conns[last.backend], o.successorLocked(now, nil)
	if o.awaitsPreferredLocked(next, now) {
		return nil, recheckInterval
	}
	if current == nil {
		next = cmp.Or(o.conns[o.choice.requested], o.conns[o.choice.loan.lender], next)
		if wait := o.graceLocked(last, now); wait > 0 && len(o.conns) > 0 {
			return nil, min(wait, aliveInterval)
		}
		return next, aliveInterval
	}
	if held := current.heldOwnership; held != last || o.permitLocked().void == last {
		// A restore has begun a new generation, and the owner has the newest sessions. Otherwise the
		// backend has restarted and lost them; if it was chosen, it still has the newest data.
		hasSessions := held.number == last.number
		switch {
		case current.stopping() || o.objectionLocked(current) != "":
		case o.dest.isExclusive() && !hasSessions && o.permitLocked().void != last:
			return o.lendLocked(current, now), aliveInterval
		case o.dest.isExclusive(), hasSessions && current.canServe():
			return current, aliveInterval
		}
		return next, aliveInterval
	}
	o.lostAt, o.ownerRoundTrip, o.ownerSeen = time.Time{}, current.roundTrip, true
	if ordered := o.orderedLocked(current, next); ordered != nil {
		return ordered, aliveInterval
	}
	if !current.resignedAt.IsZero() {
		return o.relieveLocked(current, now)
	}
	if current.canServe() && now.Sub(o.appointedAt) > unfitTimeout { // an earlier report may predate the appointment
		o.appointedAt = time.Time{}
	}
	switch {
	case next == nil || !o.outdoesLocked(next, current, now) || now.Before(next.probationUntil):
		o.unfitSince = time.Time{}
	case o.unfitSince.IsZero():
		o.unfitSince = now
	case now.Sub(o.unfitSince) >= unfitTimeout:
		if !o.appointedAt.IsZero() {
			current.probationUntil = now.Add(probationDuration)
		}
		o.dest.log.Warn("replacing owner that cannot serve", "backend", current.name,
			"reason", cmp.Or(current.health.GetRoutersError(), current.health.GetServiceError()))
		return next, aliveInterval
	}
	return nil, aliveInterval
}

// outdoesLocked reports whether next could serve visitors that the current owner cannot.
func (o *owners) outdoesLocked(next, current *backendConn, now time.Time) bool {
	if !o.choice.exclusive {
		return next.canServe() && !current.canServe()
	}
	promoting := current.health.GetRoutersError() == "" && now.Sub(o.appointedAt) < promotionTimeout
	return !promoting && compareFitness(next, current) < 0
}

// graceLocked returns how much longer the missing owner is awaited. Its absence counts only once
// the leader knows that the fault is not its own, or the previous leader's.
func (o *owners) graceLocked(last ownership, now time.Time) time.Duration {
	if o.lostAt.IsZero() {
		o.lostAt = now
	}
	// A new leader does not know the owner's round-trip time, so it estimates the latency from the
	// other balancers and backends.
	members, _ := o.node.store.Members() // none once the store is closed
	roundTrip := max(o.ownerRoundTrip, minRoundTrip)
	if !o.ownerSeen {
		for _, m := range members {
			roundTrip = max(roundTrip, m.RoundTrip)
		}
	}
	if last.backend == "" {
		return max(o.lostAt.Add(reconnectTimeout).Sub(now), o.leaderSince.Add(rtt.Reconnect(findTimeout, roundTrip)).Sub(now))
	}
	deadline := o.lostAt.Add(rtt.Reconnect(reconnectTimeout, o.ownerRoundTrip))
	var witness *backendConn // the longest connection that still works
	for _, l := range o.conns {
		roundTrip = max(roundTrip, l.roundTrip)
		if now.Sub(l.lastReceived) <= 2*aliveInterval+l.roundTrip && (witness == nil || l.since.Before(witness.since)) {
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
	if isMachineSilent(last.backend, members, o.leaderSince) {
		search = rtt.Reconnect(rejoinTimeout, roundTrip)
	}
	return max(wait, o.leaderSince.Add(search).Sub(now))
}

// isMachineSilent reports whether a backend runs on the machine of a balancer that has not replied
// since the given time. The two have then most likely failed together.
func isMachineSilent(backend string, members []raftstate.Member, since time.Time) bool {
	return slices.ContainsFunc(members, func(m raftstate.Member) bool {
		return !m.Self && m.LastContact.Before(since) && roster.MachineOf(backend, []string{m.ID}) == m.ID
	})
}

// relieveLocked returns the successor of an owner that has resigned. An owner that keeps running is
// relieved only by a backend that can serve; otherwise its resignation lapses.
func (o *owners) relieveLocked(current *backendConn, now time.Time) (*backendConn, time.Duration) {
	next := o.successorLocked(now, current)
	if current.stopping() || (next != nil && next.canServe()) {
		return next, aliveInterval
	}
	if now.Sub(current.resignedAt) >= resignTimeout {
		o.dest.log.Warn("handover declined: no other backend can serve", "backend", current.name)
		current.resignedAt = time.Time{}
	}
	return nil, recheckInterval
}

// successorLocked returns the best backend other than except that is not stopping, or nil. Among
// equally good backends it prefers the one that has been connected longest, since that backend has
// copied the most sessions.
func (o *owners) successorLocked(now time.Time, except *backendConn) (best *backendConn) {
	rank := func(l *backendConn) (rank int) {
		for _, worse := range []bool{l.health.GetRoutersError() != "", !l.canServe(), now.Before(l.probationUntil), l.standby, l.health.GetSam() == ""} {
			if rank *= 2; worse {
				rank++
			}
		}
		return rank
	}
	compare := func(a, b *backendConn) int {
		if o.choice.exclusive {
			return o.choice.compareLocked(a, b, now)
		}
		return rank(a) - rank(b)
	}
	for _, l := range o.conns {
		if l == except || l.stopping() || o.objectionLocked(l) != "" {
			continue
		}
		if best == nil || cmp.Or(compare(l, best), l.since.Compare(best.since)) < 0 {
			best = l
		}
	}
	return best
}
