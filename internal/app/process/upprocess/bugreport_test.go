package upprocess

import (
	"io"
	"net/http"
	"testing"

	"github.com/onelease/onelease/internal/app/process/backendprocess"
	"github.com/onelease/onelease/internal/app/status/admin"
	"github.com/onelease/onelease/internal/lib/roundtrips"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/embedded"
)

// TestReportHasRoundTrips checks a machine without a cluster. test/faults has a cluster.
func TestReportHasRoundTrips(t *testing.T) {
	network := embedded.Start(embedded.Config{})
	s := startSiteOn(t, network)
	await(t, s, "all checks pass", func() bool { return allPassed(s.Watch()) })
	reported := func() *roundtrips.Summary {
		var report admin.BugReport
		testkit.Check(t, backendprocess.Command(t.Context(), s.Control(), http.MethodGet, "/report.json", &report))
		return report.RoundTrips
	}

	for visitors := range roundtrips.MinVisitors {
		if got := reported(); got != nil {
			t.Fatalf("round trips of %d visitors = %+v, want none", visitors, got)
		}
		conn := testkit.Must(network.Remote().DialContext(t.Context(), "tcp", s.Sites()[0].Address()+":7"))
		testkit.Must(conn.Write([]byte{1}))
		testkit.Must(io.ReadFull(conn, make([]byte, 1)))
		conn.Close()
	}
	await(t, s, "the report has round trips", func() bool { return reported() != nil })
	if got := reported(); got.Visitors != roundtrips.MinVisitors || got.Median == 0 {
		t.Errorf("round trips = %+v, want those of %d visitors", got, roundtrips.MinVisitors)
	}
}
