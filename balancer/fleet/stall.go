package fleet

import "time"

// A router that is unresponsive may return at any time, with all its tunnels. So it loses its leases
// only if another router can take them over, and then like one that is drained fast: it keeps
// receiving from the visitors that still have those leases.

// stallTimeout is how long a router may be suspected, while another one works, before its leases are
// unlisted.
const stallTimeout = 4 * time.Second

// works reports whether the router can serve visitors now, and will go on doing so.
func (r *router) works() bool {
	return r.up() && r.ownerConnected() && !r.suspected.Load() && r.report.GetSends() && !r.stopping()
}

// updateStallTime starts or cancels the stall timeout. replaceable means that some router works.
func (r *router) updateStallTime(replaceable bool, now time.Time) {
	switch {
	case !r.suspected.Load() || !replaceable:
		r.stallsAt = time.Time{}
	case r.stallsAt.IsZero():
		r.stallsAt = now.Add(stallTimeout)
	}
}

func (r *router) stallExpired(now time.Time) bool {
	return !r.stallsAt.IsZero() && !now.Before(r.stallsAt)
}
