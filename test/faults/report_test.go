package faults

import (
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/streaming/roundtrips"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// TestReportHasRoundTrips checks that the machine which serves the visitors reports their round trips, once
// there are enough of them.
func TestReportHasRoundTrips(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web", "m1") // so that one machine gets all visitors
		w.StartCluster(3, site)
		serving := w.Machines[0]
		visit := func(visitors int) {
			var wg sync.WaitGroup
			for range visitors {
				wg.Go(func() {
					v := w.NewVisitor()
					v.Await(site, serving.Name, 3*time.Minute)
					v.Await(site, serving.Name, 3*time.Minute)
				})
			}
			wg.Wait()
			time.Sleep(30 * time.Second) // for the acks
		}

		visit(roundtrips.MinVisitors - 1)
		if got := serving.Report().RoundTrips; got != nil {
			t.Errorf("round trips of too few visitors = %+v, want none", got)
		}
		visit(3)
		got := serving.Report().RoundTrips
		if got == nil || got.Visitors != roundtrips.MinVisitors || got.Median < 0.6 || got.Median > 4 {
			t.Errorf("round trips = %+v, want those of about %d visitors, with the network's median", got, roundtrips.MinVisitors)
		}
	})
}
