package driver

import (
	"log/slog"
	"testing"

	"github.com/onelease/onelease/cluster/controlpb"
)

func TestRefusalOutlastsLeader(t *testing.T) {
	d := New(Config{}, func(_, _, _ uint64) error { return nil }, slog.New(slog.DiscardHandler))
	order := func(what string, o *controlpb.RouterOrders, want bool) {
		t.Helper()
		if d.handleOrders(o); d.edges.siteHasEdge != want {
			t.Errorf("%s: site has edges = %v, want %v", what, d.edges.siteHasEdge, want)
		}
	}
	order("an edge joins", &controlpb.RouterOrders{Edges: true}, true)
	order("the edge is removed", &controlpb.RouterOrders{}, false)
	order("the edge joins again", &controlpb.RouterOrders{Edges: true}, true)
	d.SetLeader(func(*controlpb.FromRouter) {})
	order("a new leader does not know the edge yet", &controlpb.RouterOrders{}, true)
	order("the new leader has signed a LeaseSet without the edge", &controlpb.RouterOrders{LeaseSet: &controlpb.LeaseSetStatus{}}, false)
}
