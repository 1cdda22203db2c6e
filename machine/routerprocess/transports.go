package routerprocess

import (
	"fmt"
	"strings"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/monitor/admin"
)

const (
	// As in i2pd, a tunnel build success rate below lowBuildPercent is reported as low. The rate is
	// not checked until there have been minBuilds builds.
	lowBuildPercent = 10
	minBuilds       = 100
	// busyShare is the fraction of the bandwidth limit above which messages start to queue.
	busyShare = 0.9
)

func totalBuilds(b router.BuildStats) uint64 {
	return b.Succeeded + b.Refused + b.TimedOut + b.NoConnection + b.Failed
}

// checkTransports adds the checks of reachability, bandwidth and tunnel builds. They are all
// advisory, because a site can be served from behind a firewall.
func checkTransports(s *admin.Snapshot, r router.Status) {
	if r.Exposure != router.ExposureEdge { // only the edge needs to be reachable
		text, ok := reachability(r)
		s.Advise("reachability", ok, text, text)
	}

	text := fmt.Sprintf("%d KiB/s in and %d out, of %d", r.RateIn>>10, r.RateOut>>10, r.Bandwidth>>10)
	s.Advise("bandwidth", float64(max(r.RateIn, r.RateOut)) <= busyShare*float64(r.Bandwidth), text, text+": raise the bandwidth setting of the router or its edge, if the line allows")

	builds := totalBuilds(r.Builds)
	percent := 100 * r.Builds.Succeeded / max(builds, 1)
	text = fmt.Sprintf("%d %% of %d succeeded", percent, builds)
	s.Advise("builds", builds < minBuilds || percent >= lowBuildPercent, text, text+": the network may be congested, or this machine's connection unreliable")
}

// reachability describes the results of the SSU2 peer tests. It reports false if a port that should
// be open is firewalled.
func reachability(r router.Status) (text string, ok bool) {
	switch r.SSU2 {
	case router.SSU2Off:
		return "not tested, since SSU2 is off", true
	case router.SSU2Outbound:
		return "outbound only over UDP", true
	}
	var parts []string
	ok = true
	for _, f := range r.Reachability {
		part := fmt.Sprint(f.Family, " ", f.State)
		if f.Symmetric {
			part += ", symmetric NAT"
		}
		if f.Introducers > 0 {
			part += fmt.Sprintf(", %d introducers", f.Introducers)
		}
		if f.State == ssu2.Firewalled && r.Exposure != router.ExposureIntroducers {
			part += fmt.Sprintf(": open or forward port %d for UDP and TCP", f.Port)
			ok = false
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, "; "), ok
}

func measureTransports(s *admin.Snapshot, r router.Status) {
	admin.Measure(s, "onelease_router_bandwidth_limit_bytes", r.Bandwidth)
	if r.Exposure == router.ExposureEdge {
		return // it has one peer, and no SSU2
	}
	states := map[string]int{ssu2.Untested.String(): 0, ssu2.Reachable.String(): 0, ssu2.Firewalled.String(): 0}
	introducers := 0
	for _, f := range r.Reachability {
		states[f.State.String()]++
		introducers += f.Introducers
	}
	admin.MeasureBy(s, "onelease_router_reachability", states)
	admin.Measure(s, "onelease_router_introducers", introducers)
	admin.MeasureBy(s, "onelease_router_peers", map[string]int{"ntcp2": r.NTCP2Peers, "ssu2": r.SSU2Peers})
	c := r.UDP
	admin.MeasureBy(s, "onelease_router_ssu2_events_total", map[string]uint64{
		"retransmitted": c.Retransmitted,
		"migrated":      c.Migrated,
		"introduced":    c.Introduced,
		"relayed":       c.Relayed,
		"tested":        c.Tested,
	})
	admin.MeasureBy(s, "onelease_router_dropped_total", map[string]uint64{
		"ssu2_invalid":    c.Invalid,
		"ssu2_duplicate":  c.Duplicate,
		"ssu2_throttled":  c.Throttled,
		"ssu2_unsent":     c.Unsent,
		"ssu2_incomplete": c.Incomplete,
		"ssu2_declined":   c.Declined,
	})
}
