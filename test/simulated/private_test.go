package simulated

import (
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit/netsim"
)

// TestPrivateSiteAtMidnight checks that visitors find a private site while its blinded key changes. On
// each day the leader is replaced at another moment, by one with another clock. Except in a soak run, the
// router runs only around midnight.
func TestPrivateSiteAtMidnight(t *testing.T) {
	const (
		window       = 3 * time.Minute
		leaderless   = 5 * time.Second
		visitorClock = 30 * time.Second
	)
	days := []struct{ leaderLost, leaderClock time.Duration }{
		{-2 * time.Second, 0},
		{-92 * time.Second, -20 * time.Second}, // just before the handover begins
		{-60 * time.Second, 20 * time.Second},
		{10 * time.Second, -20 * time.Second},
	}
	plain := func(s netsim.Store) { t.Errorf("a plain LeaseSet was stored at %v", s.At) }
	simulate(t, netsim.Config{Seed: 1, Routers: 3000, Floodfills: 400, Stored: plain}, func(t *testing.T, n *netsim.Network) {
		r := n.NewMachine().Start()
		site := n.NewPrivateSite(r)
		var sameDay, otherDay, public ratio
		for _, d := range days {
			midnight := time.Now().Truncate(day).Add(day)
			if !soak {
				site.Detach(0)
				site.StopBalancer()
				r.Close()
				time.Sleep(time.Until(midnight.Add(-15 * time.Minute)))
				r = n.NewMachine().Start()
				site.Attach(0, r)
				site.StartBalancer()
			}
			time.Sleep(time.Until(midnight.Add(-window)))
			publicKeys := n.NewKeys()
			n.Publish(publicKeys)
			for offset := -window; offset < window; offset += time.Second {
				time.Sleep(time.Until(midnight.Add(offset)))
				switch offset {
				case d.leaderLost:
					site.StopBalancer()
				case d.leaderLost + leaderless:
					site.ClockOffset = d.leaderClock
					site.StartBalancer()
				}
				for _, clock := range []time.Duration{-visitorClock, 0, visitorClock} {
					if (offset+clock < 0) == (offset < 0) {
						sameDay.add(site.Lookup(clock) != nil)
					} else {
						otherDay.add(site.Lookup(clock) != nil)
						public.add(n.LookupWithClock(publicKeys.Destination.Hash(), clock) != nil)
					}
				}
			}
			waitServed(t, site, time.Minute)
		}
		// Floodfills refer a visitor whose clock shows another day to the wrong peers, for any site.
		t.Logf("found by %v; with a clock on the other day by %v, and a public site by %v", sameDay, otherDay, public)
		if sameDay.total-sameDay.successes > 3 || otherDay.percent() < 65 {
			t.Error("want at most 3 failed lookups, and 65 % of those from the other day to succeed")
		}
	})
}
