package observer

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
)

// TestStoresUseTheReservedTunnel checks that a site's stores leave through one tunnel at a time. Two
// stores within five minutes then have the same sender in about 60 % of cases, and in about 25 % if
// each takes a random outbound tunnel.
func TestStoresUseTheReservedTunnel(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network
	site := newNetworkOf(30_000, 3*time.Hour).seededSites(t, 1)[0]
	got := site.Whole["Store: same sender"]
	if t.Logf("%.2f of nearby stores have the same sender", got); got < 0.35 {
		t.Error("want at least 0.35")
	}
}

// TestStoresFollowBuildFailures checks that i2pd stores far fewer LeaseSets where all builds succeed
// than in the public network, which our schedule imitates. A server tunnel in a small test network is
// therefore no control for how often a site publishes.
func TestStoresFollowBuildFailures(t *testing.T) {
	const sites, duration = 20, time.Hour
	n := newNetwork(duration)
	perTenMinutes := func() float64 {
		distinct := 0
		for range sites {
			distinct += len(slices.Compact(n.i2pdSite()))
		}
		return float64(distinct) / sites / ((warmup + duration).Minutes() / 10)
	}
	public := perTenMinutes()
	n.flawless = true
	flawless := perTenMinutes()
	t.Logf("LeaseSets per ten minutes: %.1f with failures, %.1f without", public, flawless)
	if public < 1.5*flawless {
		t.Error("want at least 1.5 times as many with failures")
	}
}
