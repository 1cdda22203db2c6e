package observer

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/operator/webconsole"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
)

func TestMain(m *testing.M) {
	code := i2pd.Main(m)
	if verdict != "" {
		fmt.Println(verdict)
	}
	os.Exit(code)
}

// TestRealSite checks that a site on a real i2pd matches the model in its number of leases, their
// lifetime, and the interval between its LeaseSets.
func TestRealSite(t *testing.T) {
	watchSite(t, 3*time.Minute, func(ls webconsole.LeaseSet, _ []time.Duration) bool { return len(ls.Leases) >= tunnelQuantity })
}

// TestSoakRealSite also checks that tunnels are replaced at the same age as in the model.
func TestSoakRealSite(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") != "1" {
		t.Skip("takes up to 25 minutes: set ONELEASE_SOAK=1 to run it")
	}
	var lateReplacements int
	ages := watchSite(t, 25*time.Minute, func(_ webconsole.LeaseSet, ages []time.Duration) bool { return len(ages) >= 2*tunnelQuantity })
	for _, age := range ages {
		if age >= rebuildAge*time.Second {
			lateReplacements++
		}
	}
	if lateReplacements < tunnelQuantity { // on a busy machine, some tunnels fail earlier
		t.Errorf("%d tunnels were replaced after %d s or more, want at least %d", lateReplacements, rebuildAge, tunnelQuantity)
	}
}

// watchSite polls the floodfills for a site's LeaseSet until done returns true, and returns the
// ages at which tunnels were replaced.
func watchSite(t *testing.T, timeout time.Duration, done func(webconsole.LeaseSet, []time.Duration) bool) (ages []time.Duration) {
	net := i2pd.Start(t, i2pd.Config{Version: i2pd.Newest, Routers: 8})
	start := time.Now()
	site, err := samclient.Open(t.Context(), net.Router(7).SAMAddr(), samclient.Options{Params: []string{
		"inbound.length=2", "outbound.length=2", "inbound.quantity=5", "outbound.quantity=5", "i2cp.leaseSetEncType=4"}})
	if err != nil {
		t.Fatal(err)
	}
	defer site.Close()
	var last webconsole.LeaseSet
	for leaseSetCount := 0; !done(last, ages); time.Sleep(time.Second) {
		if time.Since(start) > timeout {
			t.Fatalf("timed out after %v: the site has %d leases, and %d tunnels were replaced", timeout, len(last.Leases), len(ages))
		}
		for _, ls := range net.LookupLeaseSet(t.Context(), site.Hash()) {
			if !ls.Expires.After(last.Expires) {
				continue // not newer
			}
			now := time.Now()
			if leaseSetCount++; now.Sub(start) < time.Duration(leaseSetCount-1)*minPublishInterval*time.Second {
				t.Errorf("%d LeaseSets in %v, want %d s between them", leaseSetCount, now.Sub(start), minPublishInterval)
			}
			if remaining := ls.Expires.Sub(now); remaining > leaseLifetime*time.Second || remaining < (leaseLifetime-100)*time.Second {
				t.Errorf("the newest lease expires in %v, want up to %d s", remaining, leaseLifetime)
			}
			if n := len(ls.Leases); n > tunnelQuantity+backupLeases {
				t.Errorf("%d leases, want at most %d", n, tunnelQuantity+backupLeases)
			}
			for _, old := range last.Leases {
				if !slices.ContainsFunc(ls.Leases, func(l webconsole.Lease) bool { return l.TunnelID == old.TunnelID }) {
					ages = append(ages, leaseLifetime*time.Second-old.End.Sub(now))
				}
			}
			t.Logf("after %3.0f s: %d leases, the newest expires in %.0f s; ages of replaced tunnels: %v", now.Sub(start).Seconds(), len(ls.Leases), ls.Expires.Sub(now).Seconds(), ages)
			last = ls
		}
	}
	return ages
}
