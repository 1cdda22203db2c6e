package stock

import (
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/streamservice"
)

// TestSoakReturningVisitors makes clients load a page, stay idle for as long as a person would read
// it, and load another. Their router still has the session, but may no longer have the LeaseSet of
// the router that serves it. If it looks up the Destination again, it gets the leases of all
// serving routers, and may send to one that does not know the session. The test measures how often
// that happens.
func TestSoakReturningVisitors(t *testing.T) {
	soakOnly(t)
	net := i2pd.Start(t, i2pd.Config{Routers: 14, Floodfills: floodfills})
	host := startHost(t, "returning", routersWithStandby(net))
	streamHosts{host}.await(t, openStreams(t, net.Router(visitorRouters[0]), i2pd.StreamOptions{}))
	s := &routerLossTest{t: t, net: net, host: host}
	var reading sync.WaitGroup
	for _, idle := range []time.Duration{45 * time.Second, 85 * time.Second, 100 * time.Second, 113 * time.Second} {
		group := &visitorGroup{name: idle.String(), unpublished: true}
		group.open(s)
		reading.Go(func() {
			group.load(s)
			time.Sleep(idle) // the visitor reads the page
			for i, r := range group.load(s) {
				t.Logf("after %v: visitor %d: %v", idle, i, r)
				if r.err != nil || r.timeToFirstByte() > streamservice.StallTime {
					t.Errorf("visitor %d, returning after %v: first byte after %v, error %v; want at most %v and nil", i, idle, r.timeToFirstByte(), r.err, streamservice.StallTime)
				}
			}
		})
	}
	reading.Wait()
}

// load makes each visitor load a page.
func (k *visitorGroup) load(s *routerLossTest) (runs []*streamRun) {
	for _, v := range k.all {
		runs = append(runs, s.host.start(s.t.Context(), v.client, false, streamservice.Transfer{Size: 30_000, Seed: 1}, time.Minute))
		time.Sleep(startInterval)
	}
	for _, r := range runs {
		<-r.done
	}
	return runs
}
