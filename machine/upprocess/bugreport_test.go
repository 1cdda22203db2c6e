package upprocess

import (
	"context"
	"io"
	"net/http"
	"sync"
	"testing"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/i2p/streaming/roundtrips"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestReportHasRoundTrips checks a machine without a cluster. test/faults has a cluster.
func TestReportHasRoundTrips(t *testing.T) {
	switches.SkipUnlessSlow(t)
	profile := simnet.I2PD258
	profile.Ratchet.NewInterval = 0 // or the routers would drop most of the simultaneous visitors
	network := embedded.Start(embedded.Config{Profile: profile})
	s := startSiteOn(t, network)
	await(t, s, "all checks pass", func() bool { return allPassed(s.Watch()) })
	reported := func() *roundtrips.Summary {
		var report admin.BugReport
		testkit.Check(t, backendprocess.Command(t.Context(), s.Control(), http.MethodGet, "/report.json", &report))
		return report.RoundTrips
	}

	visit := func(visitors int) {
		// Without a deadline, a dial gives up after a minute.
		ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
		defer cancel()
		var wg sync.WaitGroup
		for range visitors {
			wg.Go(func() {
				conn := testkit.Must(network.Remote().DialContext(ctx, "tcp", s.Sites()[0].Address()+":7"))
				defer conn.Close()
				testkit.Must(conn.Write([]byte{1}))
				testkit.Must(io.ReadFull(conn, make([]byte, 1)))
			})
		}
		wg.Wait()
	}

	visit(roundtrips.MinVisitors - 1)
	if got := reported(); got != nil {
		t.Errorf("round trips of too few visitors = %+v, want none", got)
	}
	visit(1)
	await(t, s, "the report has round trips", func() bool { return reported() != nil })
	if got := reported(); got.Visitors != roundtrips.MinVisitors || got.Median == 0 {
		t.Errorf("round trips = %+v, want those of %d visitors", got, roundtrips.MinVisitors)
	}
}
