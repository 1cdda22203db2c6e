package stock

import (
	"os"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/streamservice"
)

// startInterval is the minimum time between the starts of two transfers, since a router accepts
// only one new session per 200 ms.
const startInterval = 300 * time.Millisecond

// TestSoakUploadStall looks for stalls in the transfers of new clients, each of which has its own
// session that is a few seconds old. It alternates between Destinations on three routers, on one
// router, and on a stock router.
func TestSoakUploadStall(t *testing.T) {
	soakOnly(t)
	s := startStalls(t, stallSetup{runs: 20, concurrency: 10, seconds: 30, rate: 100_000})
	s.run(t)
	s.summary(t)
}

// TestSoakSteadyStreams runs many long transfers concurrently, without killing anything.
func TestSoakSteadyStreams(t *testing.T) {
	soakOnly(t)
	s := startStalls(t, stallSetup{runs: 20, concurrency: 120, seconds: 600, rate: 8000})
	s.run(t)
	if got := s.summary(t); got["three"].stalls > got["one"].stalls+got["stock"].stalls {
		t.Errorf("a Destination on three routers stalled more often than those on one: %+v", got)
	}
}

// soakOnly skips a long test unless ONELEASE_SOAK=1 is set.
func soakOnly(t *testing.T) {
	t.Helper()
	if os.Getenv("ONELEASE_SOAK") != "1" {
		t.Skip("long test: set ONELEASE_SOAK=1 to run it")
	}
}

type stallSetup struct {
	runs        int // number of uploads, and of downloads, per host
	concurrency int // concurrent transfers across all hosts
	seconds     int // duration of each transfer without stalls
	rate        int // bytes per second
}

// A stallTest runs transfers from new clients to several hosts.
type stallTest struct {
	stallSetup
	net   *i2pd.Network
	hosts streamHosts

	mu   sync.Mutex
	done []*streamRun
}

func startStalls(t *testing.T, setup stallSetup) *stallTest {
	t.Helper()
	s := &stallTest{stallSetup: setup, net: i2pd.Start(t, i2pd.Config{Routers: 13, Floodfills: floodfills})}
	s.hosts = startHosts(t, s.net)
	s.hosts.await(t, openStreams(t, s.net.Router(visitorRouters[0]), i2pd.StreamOptions{}))
	return s
}

// run runs all transfers, alternating between hosts and directions.
func (s *stallTest) run(t *testing.T) {
	slots := make(chan struct{}, s.concurrency)
	pace := time.NewTicker(startInterval)
	defer pace.Stop()
	var all sync.WaitGroup
	for n := range 2 * s.runs * len(s.hosts) {
		slots <- struct{}{}
		<-pace.C
		host := s.hosts[n%len(s.hosts)]
		up := n/len(s.hosts)%2 == 0
		all.Go(func() {
			s.runOne(t, n, host, up)
			<-slots
		})
	}
	all.Wait()
}

// runOne runs one transfer from a new client. A session that fails to open is irrelevant to
// streams, and is only logged. Sessions stay open until the test ends, because 2.45.1 has crashed
// when many were opened and closed.
func (s *stallTest) runOne(t *testing.T, n int, host *streamHost, up bool) {
	// A plain n modulo the number of routers would pair each host with a single router.
	router := s.net.Router(visitorRouters[n/len(s.hosts)/2%len(visitorRouters)])
	client, err := tryStreams(t, router, i2pd.StreamOptions{})
	if err != nil {
		t.Logf("client %d: no session: %v", n, err)
		return
	}
	transfer := streamservice.Transfer{Size: int64(s.seconds) * int64(s.rate), Seed: uint64(n), Rate: int64(s.rate)}
	r := host.start(t.Context(), client, up, transfer, time.Duration(s.seconds)*time.Second+2*time.Minute)
	<-r.done
	t.Logf("client %d on %s: %v", n, router, r)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done = append(s.done, r)
}

// A stallCount summarizes the transfers of a host.
type stallCount struct {
	runs, failed, stalls int
	longest              time.Duration // longest gap between two bytes
	slowest              time.Duration // longest time to the first byte
}

// summary logs the results by host and direction, and returns them by host.
func (s *stallTest) summary(t *testing.T) map[string]stallCount {
	t.Helper()
	all := map[string]stallCount{}
	for _, host := range s.hosts {
		for _, up := range []bool{true, false} {
			var c stallCount
			for _, r := range s.done {
				if r.host == host && r.up == up {
					c.add(r)
				}
			}
			t.Logf("%s, upload %v: %+v", host.name, up, c)
			sum := all[host.name]
			sum.stalls += c.stalls
			sum.failed += c.failed
			all[host.name] = sum
		}
	}
	return all
}

func (c *stallCount) add(r *streamRun) {
	report := r.meter.Report()
	c.runs++
	c.stalls += report.Stalls
	if r.err != nil {
		c.failed++
	}
	c.longest = max(c.longest, report.Gap)
	c.slowest = max(c.slowest, r.timeToFirstByte())
}
