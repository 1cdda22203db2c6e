// Package rolestatus produces the checks, metrics and JSON status of frontends and balancers. Package
// backendstatus does the same for backends, and package samprocess for SAM bridges.
//
// This package is unsupported: any release may change, move or delete it.
package rolestatus

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/stock/guest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/admin"
)

// A FrontendStatus is the status of a frontend, in its JSON form.
type FrontendStatus struct {
	Name        string     `json:"name"`
	Destination string     `json:"destination"` // b32; empty until received from a balancer
	Member      bool       `json:"member"`
	Publisher   bool       `json:"publisher"`
	Refuge      bool       `json:"refuge"`
	RouterUp    bool       `json:"router_up"`
	RouterError string     `json:"router_error"`
	Serving     bool       `json:"serving"`
	Draining    bool       `json:"draining"`
	DrainUntil  *time.Time `json:"drain_until"` // null if not draining
	DontPublish string     `json:"dont_publish"`
	Balancer    string     `json:"balancer"` // the balancer it is attached to, or empty
	Term        uint64     `json:"term"`
	Seq         uint64     `json:"seq"`
	Expires     *time.Time `json:"expires"` // of the newest LeaseSet; null before the first
	OnReserve   bool       `json:"on_reserve"`
	Tunnels     []Tunnel   `json:"tunnels"`
	Backends    int        `json:"backends"`
	Named       []Backend  `json:"named"` // the backends that have names
	PacketsIn   uint64     `json:"packets_in"`
	PacketsOut  uint64     `json:"packets_out"`
	Dropped     uint64     `json:"dropped"`
	Orphaned    uint64     `json:"orphaned"`             // packets dropped because their stream's backend is not attached
	Unserved    uint64     `json:"unserved"`             // new streams dropped because no backend was accepting streams
	Guests      *int       `json:"guests"`               // null if guests are not accepted
	OwnRouter   bool       `json:"own_router,omitempty"` // the router is an Onelease router
	Owner       string     `json:"owner,omitempty"`      // the backend that may use the router
	// Destinations are the added Destinations. All other fields describe the first.
	Destinations []AddedFrontend `json:"destinations,omitempty"`
}

// A Backend is the status of one of several backends that share the Destination.
type Backend struct {
	Name    string `json:"name"`
	Weight  int    `json:"weight"` // its share of new visitors; 0 means none
	Standby bool   `json:"standby"`
	Quiet   bool   `json:"quiet"` // the backend is silent; it gets new visitors only if all backends are silent
	Begun   uint64 `json:"begun"` // streams assigned to it
	// Unhealthy means that the backend reports a failed service.
	Unhealthy bool `json:"unhealthy"`
}

// A Tunnel is one of the router's inbound tunnels.
type Tunnel struct {
	Gateway string    `json:"gateway"` // prefix of the gateway router's hash
	Tunnel  uint32    `json:"tunnel"`
	Ends    time.Time `json:"ends"`
}

// Frontend returns the checks, metrics and status of a frontend. The guests argument is nil without
// --guests.
func Frontend(s frontend.Status, guests *guest.Status, now time.Time) *admin.Snapshot {
	snap := &admin.Snapshot{Role: admin.RoleFrontend, Name: s.Name, Status: frontendStatus(s, guests)}
	checkFrontend(snap, s, now)
	measureFrontend(snap, s)
	if guests != nil {
		admin.Measure(snap, "onelease_frontend_guests", guests.Guests)
		admin.Measure(snap, "onelease_frontend_guests_lingering", guests.Lingering)
		admin.Measure(snap, "onelease_frontend_guests_refused_total", guests.Refused)
	}
	return snap
}

// StatusOf converts s to its JSON form, without guests.
func StatusOf(s frontend.Status) FrontendStatus { return frontendStatus(s, nil) }

func frontendStatus(s frontend.Status, guests *guest.Status) FrontendStatus {
	v := FrontendStatus{
		Name:        s.Name,
		Destination: s.Destination,
		Member:      s.Member,
		Publisher:   s.Publisher,
		Refuge:      s.Refuge,
		RouterUp:    s.RouterUp,
		RouterError: s.RouterError,
		Serving:     s.Serving,
		Draining:    s.Draining,
		DrainUntil:  admin.TimeOrNull(s.DrainUntil),
		DontPublish: string(s.Quirk),
		Balancer:    s.Balancer,
		Term:        s.Term,
		Seq:         s.Seq,
		Expires:     admin.TimeOrNull(s.Expires),
		OnReserve:   s.OnReserve,
		Tunnels:     []Tunnel{},
		Backends:    s.Backends,
		Named:       []Backend{},
		PacketsIn:   s.PacketsIn,
		PacketsOut:  s.PacketsOut,
		Dropped:     s.Dropped,
		Orphaned:    s.Orphaned,
		Unserved:    s.Unserved,
		OwnRouter:   s.Mode == frontend.ModeOneleaseRouter,
		Owner:       s.Owner,
	}
	for _, l := range s.Pool {
		v.Tunnels = append(v.Tunnels, Tunnel{Gateway: l.Gateway.String(), Tunnel: l.Tunnel, Ends: l.End.UTC()})
	}
	for _, b := range s.Named {
		v.Named = append(v.Named, Backend{
			Name:      b.Name,
			Weight:    b.Weight,
			Standby:   b.Standby,
			Quiet:     b.Quiet,
			Unhealthy: b.Unhealthy,
			Begun:     b.Begun,
		})
	}
	if guests != nil {
		v.Guests = &guests.Guests
	}
	return v
}

// OutOfService returns the text for a drained router, including the drain's deadline if it has one.
func OutOfService(end time.Time) string {
	if end.IsZero() { // as on Onelease routers
		return "taken out of service"
	}
	return "taken out of service, until " + end.UTC().Format(time.RFC3339)
}

// checkFrontend adds the checks of a frontend, which is ready while its router serves the
// Destination. The balancer check is advisory, because a frontend keeps serving for minutes without
// a balancer.
func checkFrontend(snap *admin.Snapshot, s frontend.Status, now time.Time) {
	snap.Need("router", s.RouterUp, "session held", "no session: "+cmp.Or(s.RouterError, "still connecting"))
	if s.Mode == frontend.ModeOneleaseRouter {
		snap.Need("owner", s.Backends > 0, "backend "+s.Owner+" is attached", "no backend is attached: see the leader's status")
	}
	problem := missingLeaseSet(s)
	if problem == "" {
		snap.Brief = fmt.Sprintf("inbound tunnels: %d, LeaseSet expires in %s", len(s.Pool), timeLeft(s.Expires, now))
		if !now.Before(s.Expires) {
			problem = fmt.Sprintf("the last one, seq %d, has expired: no balancer has sent another", s.Seq)
		}
	}
	snap.Need("leaseset", problem == "", fmt.Sprintf("seq %d of term %d, expires in %s", s.Seq, s.Term, timeLeft(s.Expires, now)), problem)
	if s.Removed {
		snap.Need("member", false, "", "removed from the cluster")
	}
	snap.Need("drain", !s.Draining, "none", OutOfService(s.DrainUntil))

	hasTunnels := len(s.Pool) > 0 || s.Outbound
	snap.Advise("tunnels", hasTunnels, fmt.Sprintf("%d inbound", len(s.Pool)), "the router has no inbound tunnels: it has just started, or finds no peers")
	snap.Advise("balancer", s.Balancer != "", "attached to "+s.Balancer, detachedText(s, now))
	snap.Advise("reserve", !s.OnReserve, "not in use", "no balancer has sent a recent LeaseSet: the router uses the fallback until it expires")
	snap.Advise("fence", s.FenceError == "", "stored", s.FenceError)
}

// missingLeaseSet returns why a frontend has no LeaseSet, or "" if it has one, even an expired one.
func missingLeaseSet(s frontend.Status) string {
	switch {
	case s.Serving:
		return ""
	case s.Seq == 0:
		return "none yet: the balancers send one once the router has tunnels"
	case s.Mode != frontend.ModeOneleaseRouter: // a stock router needs it again after each reconnection
		return "the router has none in this session yet"
	}
	return ""
}

// detachedText describes a frontend that has no leader.
func detachedText(s frontend.Status, now time.Time) string {
	switch {
	case s.Removed:
		return "this frontend was removed from the cluster: stop it, or join again with a new invitation"
	case s.ServesUntil.IsZero():
		return "none can be reached"
	}
	return "none can be reached as the leader: the last LeaseSet " + expiresAt(s.ServesUntil, now) + ", as far as this frontend knows"
}

func measureFrontend(snap *admin.Snapshot, s frontend.Status) {
	admin.MeasureIf(snap, "onelease_frontend_router_up", s.RouterUp)
	admin.MeasureIf(snap, "onelease_frontend_serving", s.Serving)
	admin.MeasureIf(snap, "onelease_frontend_attached", s.Balancer != "")
	admin.MeasureIf(snap, "onelease_frontend_draining", s.Draining)
	admin.MeasureIf(snap, "onelease_frontend_on_reserve", s.OnReserve)
	admin.MeasureAll(snap, map[string]uint64{
		"onelease_frontend_tunnels":           uint64(len(s.Pool)),
		"onelease_frontend_backends":          uint64(s.Backends),
		"onelease_frontend_leaseset_term":     s.Term,
		"onelease_frontend_leaseset_seq":      s.Seq,
		"onelease_frontend_packets_in_total":  s.PacketsIn,
		"onelease_frontend_packets_out_total": s.PacketsOut,
		"onelease_frontend_dropped_total":     s.Dropped,
		"onelease_frontend_orphaned_total":    s.Orphaned,
		"onelease_frontend_unserved_total":    s.Unserved,
	})
	if len(s.Pool) > 0 {
		last := slices.MaxFunc(s.Pool, func(a, b i2p.Lease) int { return a.End.Compare(b.End) })
		admin.MeasureTime(snap, "onelease_frontend_tunnels_end_timestamp_seconds", last.End)
	}
	admin.MeasureTime(snap, "onelease_frontend_leaseset_expires_timestamp_seconds", s.Expires)
}

// timeLeft formats the time remaining until a deadline.
func timeLeft(until, now time.Time) string { return until.Sub(now).Round(time.Second).String() }
