package fleet

import (
	"slices"
	"time"
)

// A router that is unresponsive may return at any time, with all its tunnels. So it loses its leases
// only if another router can take them over, and then like one that is drained fast: it keeps
// receiving from the visitors that still have those leases.

// stallTimeout is how long a router may be suspected, while another one works, before its leases are
// unlisted.
const stallTimeout = 4 * time.Second

// works reports whether the router can serve visitors now.
func (r *router) works() bool {
	return r.up() && r.ownerConnected() && !r.suspected.Load() && r.report.GetSends()
}

// updateStallsLocked decides which routers are stalled.
func (f *Fleet) updateStallsLocked() {
	replaceable := slices.ContainsFunc(f.routers, (*router).works)
	for _, r := range f.routers {
		switch {
		case !r.suspected.Load() || !replaceable:
			r.stalled, r.stallsAt = false, time.Time{}
		case r.stallsAt.IsZero():
			r.stallsAt = time.Now().Add(stallTimeout)
		default:
			r.stalled = !time.Now().Before(r.stallsAt)
		}
	}
}
