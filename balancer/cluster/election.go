package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/lib/rtt"
)

// The owner is replaced when it is lost, resigns or cannot serve. It is never replaced merely
// because another backend has become a better candidate, so ownership does not flap.

const (
	// reconnectTimeout is how long the owner has to reconnect after its connection broke, and
	// findTimeout how long it has to find a new leader. Both are extended on high-latency networks.
	reconnectTimeout = 300 * time.Millisecond
	findTimeout      = time.Second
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

// electLocked returns the backend to appoint now, or else the delay until the next check.
func (o *owners) electLocked(last ownership, now time.Time) (*backendConn, time.Duration) {
	current, next := o.conns[last.backend], o.successorLocked(now)
	if current == nil {
		if o.lostAt.IsZero() {
			o.lostAt = now
		}
		// A new leader does not know the owner's round-trip time, so it estimates the latency from
		// Raft's timing.
		searchTimeout := max(findTimeout, 2*o.node.cfg.Preset.Heartbeat)
		if wait := max(o.lostAt.Add(rtt.Reconnect(reconnectTimeout, o.ownerRoundTrip)).Sub(now), o.leaderSince.Add(searchTimeout).Sub(now)); wait > 0 {
			return nil, wait
		}
	}
	if current == nil || current.heldOwnership != last || current.resigned { // holds differs if the backend has restarted and lost its sessions
		return next, aliveInterval
	}
	o.lostAt, o.ownerRoundTrip = time.Time{}, current.roundTrip
	if current.canServe() && now.Sub(o.appointedAt) > unfitTimeout { // an earlier report may predate the appointment
		o.appointedAt = time.Time{}
	}
	switch {
	case current.canServe() || next == nil || !next.canServe() || now.Before(next.probationUntil):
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

// successorLocked returns the best backend that is not stopping, or nil. Among equally good
// backends it prefers the one that has been connected longest, since that backend has copied the
// most sessions.
func (o *owners) successorLocked(now time.Time) (best *backendConn) {
	rank := func(l *backendConn) (rank int) {
		for _, worse := range []bool{l.health.GetRoutersError() != "", !l.canServe(), now.Before(l.probationUntil), l.standby, l.health.GetSam() == ""} {
			if rank *= 2; worse {
				rank++
			}
		}
		return rank
	}
	for _, l := range o.conns {
		if !l.resigned && !l.health.GetStopping() && (best == nil || cmp.Or(rank(l)-rank(best), l.since.Compare(best.since)) < 0) {
			best = l
		}
	}
	return best
}
