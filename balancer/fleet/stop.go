package fleet

import (
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// A stop may be part of a restart, which keeps the machine's tunnels. So its router gets no new lease, and is
// awaited for a few seconds with those that it has, even if it is down. If the stop lasts longer, they are unlisted
// like those of a stalled router, and keep receiving. A machine that knows of its restart reports the stop only
// when it is about to exit.

// restartTimeout is how long after the report of its stop a router is awaited.
const restartTimeout = 6 * time.Second

// stopping reports whether the router's machine has begun a stop, and has not started again.
func (r *router) stopping() bool { return r.report.GetStopping() }

// awaited reports whether the router may be restarting.
func (r *router) awaited() bool { return time.Now().Before(r.awaitedUntil) }

// awaitedMs returns what remains of the wait, which is positive for as long as the router is awaited.
func (r *router) awaitedMs() int64 {
	if !r.awaited() {
		return 0
	}
	return max(1, time.Until(r.awaitedUntil).Milliseconds())
}

// noteStop begins the wait with the first report of a stop. Call it before that report is stored.
func (r *router) noteStop(report *controlpb.RouterReport) {
	if report.GetStopping() && !r.stopping() {
		r.awaitedUntil = time.Now().Add(restartTimeout)
	}
}

// isStopNotedLocked reports whether a stopping router may exit. The owner must know of the wait first: it would
// otherwise notify visitors of a loss, and could not repeat the wait to the next leader.
func (f *Fleet) isStopNotedLocked(r *router) bool {
	if !r.stopping() {
		return false
	}
	return f.owner == nil || !r.awaited() || r.route.GetAwaitedMs() > 0
}

// inheritWait continues the wait of an earlier leader, which the owner has reported.
func (r *router) inheritWait(route *controlpb.OwnerReport_Route) {
	if remaining := time.Duration(route.GetAwaitedMs()) * time.Millisecond; remaining > 0 {
		r.awaitedUntil = time.Now().Add(min(remaining, restartTimeout))
		r.inheritedWait = true
	}
}

// noteReturn ends the wait for a router that has restarted.
func (r *router) noteReturn() {
	if r.works() {
		r.awaitedUntil = time.Time{}
	}
}
