package stock

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/leasesigning"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

func TestUnreachable(t *testing.T) {
	now := time.Now()
	for want, edit := range map[string]func(*Planner, *frontend, *ledger.Destination){
		"":                                func(p *Planner, _ *frontend, _ *ledger.Destination) { p.netDB.misses = 1 },
		"no member has an inbound tunnel": func(_ *Planner, f *frontend, _ *ledger.Destination) { f.leases[0].End = now },
		"no working backend":              func(_ *Planner, f *frontend, _ *ledger.Destination) { f.backends = &controlpb.AttachedBackends{} },
		"no valid LeaseSet":               func(_ *Planner, _ *frontend, d *ledger.Destination) { d.Merged.Expires -= 60 },
		"the last 9 lookups":              func(p *Planner, _ *frontend, _ *ledger.Destination) { p.netDB.misses = 9 },
	} {
		f := &frontend{member: true, attached: true, up: true, leases: []i2p.Lease{{End: now.Add(time.Minute)}}}
		p, issued := &Planner{issuer: leasesigning.New(leasesigning.Config{Keys: testkit.Keys(t)}, now), frontends: map[string]*frontend{"a": f}}, ledger.Destination{}
		issued.Merged.Expires = uint32(now.Unix() + 60)
		edit(p, f, &issued)
		if _, got := p.unreachableLocked(issued, now); !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("unreachableLocked = %q, want prefix %q", got, want)
		}
	}
}
