package routerprocess

import (
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/monitor/admin"
)

// maxClockOffset is the largest offset from peers' clocks that is not reported as a problem.
const maxClockOffset = 20 * time.Second

// Health returns the checks and metrics of a router, whether it is a process or embedded in one.
func Health(r router.Status) *admin.Snapshot {
	s := &admin.Snapshot{Role: admin.RoleRouter}
	check(s, r)
	checkTransports(s, r)
	measure(s, r)
	measureTransports(s, r)
	return s
}

// check adds the router's main checks to s. It adds the router's own problems first, since they
// cause the other failures.
func check(s *admin.Snapshot, r router.Status) {
	hasTunnels := r.Inbound > 0 && r.Outbound > 0
	for _, p := range r.Problems {
		if p.Kind == router.ProblemEdgeSettings || p.Kind == router.ProblemDisk || p.Kind == router.ProblemUDP || (p.Kind == router.ProblemSeeds && hasTunnels) {
			s.Advise(string(p.Kind), false, "", p.Text)
		} else {
			s.Need(string(p.Kind), false, "", p.Text)
		}
	}
	if r.Exposure != router.ExposureEdge {
		s.Need("peers", r.Connected > 0, fmt.Sprintf("%d connected, %d known; %d by NTCP2, %d by SSU2", r.Connected, r.Known, r.NTCP2Peers, r.SSU2Peers),
			fmt.Sprintf("none connected, %d known", r.Known))
	} else if !slices.ContainsFunc(r.Problems, func(p router.Problem) bool { return p.Kind == router.ProblemEdge }) {
		s.Need(string(router.ProblemEdge), r.Connected > 0, fmt.Sprintf("connected; %d routers known", r.Known), "connecting")
	}
	noTunnelsText := "none yet: a new router takes a minute to find peers and build tunnels"
	if b := r.Builds; b.Succeeded > 0 || len(r.Problems) > 0 {
		noTunnelsText = fmt.Sprintf("%d inbound, %d outbound; builds so far: %d succeeded, %d refused, %d timed out, %d without a connection",
			r.Inbound, r.Outbound, b.Succeeded, b.Refused, b.TimedOut, b.NoConnection)
	}
	s.Need("tunnels", hasTunnels, fmt.Sprintf("%d inbound, %d outbound", r.Inbound, r.Outbound), noTunnelsText)
	s.Need("floodfills", r.Floodfills > 0, fmt.Sprintf("%d known", r.Floodfills), "none is known: nothing can be published or looked up")
	switch {
	case slices.ContainsFunc(r.Problems, func(p router.Problem) bool { return p.Kind == router.ProblemClock }):
	case r.ClockPeers == 0:
		s.Advise("clock", true, "not compared with any peer yet", "")
	default:
		offset := fmt.Sprintf("%+d s from peers' clocks", -r.ClockAhead.Round(time.Second)/time.Second)
		s.Advise("clock", r.ClockAhead.Abs() < maxClockOffset, offset, offset+": set this machine's clock, and run NTP")
	}
}

func measure(s *admin.Snapshot, r router.Status) {
	transport := r.Transport
	db := r.NetDB
	drops := r.Tunnels.Drops
	admin.MeasureAll(s, map[string]int{
		"onelease_router_known":           r.Known,
		"onelease_router_floodfills":      r.Floodfills,
		"onelease_router_fast":            r.Fast,
		"onelease_router_connected":       r.Connected,
		"onelease_router_carried_tunnels": r.Tunnels.Transit,
	})
	admin.Measure(s, "onelease_router_carried_load", r.Tunnels.TransitLoad)
	admin.MeasureSeconds(s, "onelease_router_clock_ahead_seconds", r.ClockAhead)
	admin.MeasureAll(s, map[string]uint64{
		"onelease_router_received_bytes_total":    transport.BytesReceived,
		"onelease_router_sent_bytes_total":        transport.BytesSent,
		"onelease_router_refused_total":           transport.Refused,
		"onelease_router_rejected_total":          transport.Rejected,
		"onelease_router_failed_handshakes_total": transport.FailedIn + transport.FailedOut,
		"onelease_router_failed_tunnels_total":    r.Builds.Died,
		"onelease_router_netdb_queries_total":     db.Queries,
		"onelease_router_netdb_timeouts_total":    db.Timeouts,
	})
	admin.MeasureBy(s, "onelease_router_tunnels", map[string]int{"inbound": r.Inbound, "outbound": r.Outbound})
	admin.MeasureBy(s, "onelease_router_builds_total", map[string]uint64{
		"succeeded":     r.Builds.Succeeded,
		"refused":       r.Builds.Refused,
		"timed_out":     r.Builds.TimedOut,
		"no_connection": r.Builds.NoConnection,
		"failed":        r.Builds.Failed,
	})
	admin.MeasureBy(s, "onelease_router_lookups_total", map[string]uint64{
		"found":     db.LookupsFound,
		"not_found": db.LookupsNotFound,
		"failed":    db.LookupsFailed,
	})
	admin.MeasureBy(s, "onelease_router_stores_total", map[string]uint64{"confirmed": db.StoresConfirmed, "failed": db.StoresFailed})
	admin.MeasureBy(s, "onelease_router_publications_total", map[string]uint64{
		"confirmed":   db.PublicationsConfirmed,
		"unconfirmed": db.PublicationsUnconfirmed,
	})
	admin.MeasureBy(s, "onelease_router_reseeds_total", map[string]uint64{"succeeded": r.Reseeds, "failed": r.ReseedsFailed})
	admin.MeasureBy(s, "onelease_router_dropped_total", map[string]uint64{
		"queue_expired":     transport.Expired,
		"peer_lost":         transport.Dropped,
		"unreadable":        r.Drops.Unreadable,
		"unexpected":        r.Drops.Unexpected,
		"no_route":          r.Drops.NoRoute,
		"send_failed":       r.Drops.SendFailed,
		"tunnel_unknown":    drops.UnknownTunnel,
		"tunnel_invalid":    drops.Invalid,
		"tunnel_replayed":   drops.Replayed,
		"tunnel_expired":    drops.Expired,
		"tunnel_incomplete": drops.Incomplete,
		"transit_limit":     drops.TransitLimit,
		"build_limit":       drops.BuildLimit,
		"netdb_invalid":     db.InvalidReplies,
		"netdb_rejected":    db.RoutersRejected,
	})
}
