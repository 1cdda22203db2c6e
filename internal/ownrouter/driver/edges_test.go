package driver

import (
	"log/slog"
	"testing"

	"github.com/onelease/onelease/balancer/controlpb"
)

func TestRefusalOutlastsLeader(t *testing.T) {
	d := New(Config{}, func(_, _, _ uint64) error { return nil }, slog.New(slog.DiscardHandler))
	order := func(what string, o *controlpb.RouterOrders, want bool) {
		t.Helper()
		if d.handleOrders(o); d.edges.site != want {
			t.Errorf("%s: site has edges = %v, want %v", what, d.edges.site, want)
		}
	}
	order("an edge joins", &controlpb.RouterOrders{Edges: true}, true)
	order("it is removed", &controlpb.RouterOrders{}, false)
	order("it joins again", &controlpb.RouterOrders{Edges: true}, true)
	d.SetLeader(func(*controlpb.FromRouter) {})
	order("a new leader has not met it yet", &controlpb.RouterOrders{}, true)
	order("that leader has signed without it", &controlpb.RouterOrders{LeaseSet: &controlpb.LeaseSetStatus{}}, false)
}
