package fleet

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
)

// TestDirectRouterBesideEdge checks that the leader refuses a directly connected router if another
// router is behind an edge. It simulates frontends of an earlier release, which do not apply that
// rule themselves.
func TestDirectRouterBesideEdge(t *testing.T) {
	b := newFixture(t, "a", "b")
	up := b.routers[1].report
	report := func(name string, change func(*controlpb.RouterReport)) {
		t.Helper()
		r := proto.CloneOf(up)
		change(r)
		if err := b.conns[name].Handle(&controlpb.FromRouter{Report: r}); err != nil {
			t.Fatal(err)
		}
	}
	report("a", func(r *controlpb.RouterReport) { r.Edge = true })
	b.checkLeases(t, "a:5")
	if s := b.Status().Frontends[1]; s.Up || s.Error != ctlwire.ErrDirect.Error() {
		t.Errorf("status of the direct router = %v, want it down with the reason", s)
	}

	// The direct router is not used even while the edge is down.
	report("a", func(r *controlpb.RouterReport) { r.State = ctlwire.Down })
	report("b", func(*controlpb.RouterReport) {})
	b.checkLeases(t, "")
	if b.check() == nil {
		t.Error("the Destination is reported as reachable through a refused router")
	}

	report("b", func(r *controlpb.RouterReport) { r.AllowDirect = true })
	b.checkLeases(t, "b:5")
	report("b", func(*controlpb.RouterReport) {})
	b.checkLeases(t, "")
	b.Remove("a")
	report("b", func(*controlpb.RouterReport) {})
	b.checkLeases(t, "b:5")
}
