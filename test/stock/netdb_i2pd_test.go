package stock

import (
	"testing"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/stock"
	"github.com/onelease/onelease/cluster/controlpb"
)

// awaitNetDB waits until the leader's netDB status satisfies ok, and returns how long that took.
func (j *siteFixture) awaitNetDB(limit time.Duration, what string, ok func(*controlpb.NetDB) bool) time.Duration {
	j.t.Helper()
	var last *controlpb.NetDB
	for began := time.Now(); time.Since(began) < limit; j.pause(500 * time.Millisecond) {
		if b := j.balancers.Balancer(); b != nil {
			last = b.Status().GetNetDb()
		}
		if last != nil && ok(last) {
			return time.Since(began)
		}
	}
	j.t.Errorf("timed out after %v waiting for netDB status %s; the leader reports %v", limit, what, last)
	return limit
}

// checkLookedUp checks that the leader has found the Destination in the netDB.
func (j *siteFixture) checkLookedUp() {
	j.t.Helper()
	took := j.awaitNetDB(2*time.Minute, "found", func(n *controlpb.NetDB) bool { return n.GetFound() && n.GetMisses() == 0 })
	j.t.Logf("the leader found the Destination in the netDB after %.1f s", took.Seconds())
}

// TestSoakNetDBIsLookedAt checks that, on stock i2pd, a serving router's lookup finds the
// Destination once it is published, and stops finding it soon after publication stops, although
// that router holds its own LeaseSet for the Destination throughout.
func TestSoakNetDBIsLookedAt(t *testing.T) {
	soakOnly(t)
	j := startJob(t, balancer.Policy{Tunnels: 3, Hops: 1})
	j.checkLeaseSet(members)
	j.checkLookedUp()
	j.site.KillFrontend(routerName(publisher))
	took := j.awaitNetDB(7*time.Minute, "missed", func(n *controlpb.NetDB) bool { return n.GetMisses() >= stock.MissesUntilGone })
	t.Logf("lookups failed %.0f s after the publisher was killed", took.Seconds())
}
