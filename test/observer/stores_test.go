package observer

import (
	"testing"
	"time"
)

// TestStoresUseTheReservedTunnel checks that a site's stores leave through one tunnel at a time. Two
// stores within five minutes then have the same sender in about 60 % of cases, and in about 25 % if
// each takes a random outbound tunnel.
func TestStoresUseTheReservedTunnel(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a network")
	}
	site := newNetworkOf(30_000, 3*time.Hour).oneleaseSites(t, 1)[0]
	got := site.Whole["Store: same sender"]
	if t.Logf("%.2f of nearby stores have the same sender", got); got < 0.35 {
		t.Error("want at least 0.35")
	}
}
