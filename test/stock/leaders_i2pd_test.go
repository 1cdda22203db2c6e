package stock

import (
	"testing"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/streamservice"
	"github.com/onelease/onelease/test/testkit/tallytest"
)

// TestSoakLeaders kills the leader three times in ten minutes, while visitors send requests and run
// downloads that last as long.
func TestSoakLeaders(t *testing.T) {
	soakOnly(t)
	j := startJob(t, balancer.Policy{Tunnels: 3, Hops: 1})
	j.checkLeaseSet(members)
	j.addVisitors()
	j.runRequests(warmUpTime, nil)
	warm := time.Now()
	watch := j.watchNetDB()
	streams := j.download(600 * time.Second)
	for range 3 {
		j.runRequests(200*time.Second, j.killLeader)
	}
	watch()
	for _, run := range streams {
		<-run.done
		t.Log(run)
		if run.err != nil {
			t.Errorf("a stream broke: %v", run.err)
		}
	}
	if requests := tallytest.Since(j.tally, warm); requests.Lost > 0 {
		j.logGaps()
		t.Errorf("requests = %+v, want none lost", requests)
	} else {
		t.Logf("requests: %+v", requests)
	}
}

// download starts one slow download on each of the visitors' routers. Each takes about the given
// duration.
func (j *siteFixture) download(duration time.Duration) (runs []*streamRun) {
	j.t.Helper()
	host := &streamHost{name: "cluster", dest: j.keys.Destination.Base64(), server: j.server}
	const rate = 20_000
	for n, i := range visitorRouters {
		client := openStreams(j.t, j.net.Router(i), i2pd.StreamOptions{})
		transfer := streamservice.Transfer{Size: int64(rate * duration.Seconds()), Rate: rate, Seed: uint64(n + 1)}
		runs = append(runs, host.start(j.ctx, client, false, transfer, duration+2*time.Minute))
	}
	return runs
}
