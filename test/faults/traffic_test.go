package faults

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/netprofile"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// These tests count the bytes that machines send, and log the figures of the manual.

// headerSize is that of TCP with timestamps, and IPv4. The figures with headers count one for each segment, and
// one for its acknowledgement, which is the worst case.
const headerSize = 52

// A rate is the traffic of one machine to the others, in bytes per second.
type rate struct{ payload, withHeaders float64 }

func (r rate) String() string {
	return fmt.Sprintf("%.0f B/s, or %.0f with headers", r.payload, r.withHeaders)
}

// measureTraffic returns what each machine sends to the others while run runs.
func measureTraffic(w *mt.World, run func()) (rates []rate) {
	total := func(m *mt.Machine) (payload, headers int) {
		for _, other := range w.Machines {
			sent, received := w.LAN.Sent(m.Name, other.Name), w.LAN.Sent(other.Name, m.Name)
			payload += sent.Bytes
			headers += headerSize * (sent.Segments + received.Segments)
		}
		return payload, headers
	}
	var before [][2]int
	for _, m := range w.Machines {
		payload, headers := total(m)
		before = append(before, [2]int{payload, headers})
	}

	start := time.Now()
	run()
	for i, m := range w.Machines {
		payload, headers := total(m)
		payload, headers = payload-before[i][0], headers-before[i][1]
		seconds := time.Since(start).Seconds()
		rates = append(rates, rate{float64(payload) / seconds, float64(payload+headers) / seconds})
	}
	return rates
}

// idleTraffic returns the traffic of the first machine, which is the leader and the owner, and of the last.
func idleTraffic(t *testing.T, w *mt.World, d time.Duration) (leader, follower rate) {
	time.Sleep(25 * time.Second) // new routers are still building tunnels
	rates := measureTraffic(w, func() { time.Sleep(d) })
	leader, follower = rates[0], rates[len(rates)-1]
	t.Logf("%d machines with %d sites: the leader sends %v, and a follower %v", len(w.Machines), len(w.Sites), leader, follower)
	return leader, follower
}

// runNearby is runWorld for machines without distance, between which Raft sends most.
func runNearby(t *testing.T, test func(*testing.T, *mt.World)) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.LAN.RoundTrip = func(_, _ string) time.Duration { return time.Millisecond }
		test(t, w)
	})
}

// maxIdleRate limits the traffic of an idle leader of three machines with one site, in bytes per second.
const maxIdleRate = 3000

// expectLinearTraffic grows a cluster from three machines, and compares the traffic between the leader and
// each machine.
func expectLinearTraffic(t *testing.T, machines int, d time.Duration) {
	runNearby(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(3, site)
		leader, follower := idleTraffic(t, w, d)
		if leader.payload > maxIdleRate {
			t.Errorf("the idle leader of three sends %v, want at most %d B/s", leader, maxIdleRate)
		}

		w.Grow(machines, site)
		largerLeader, largerFollower := idleTraffic(t, w, d)
		if each, want := largerLeader.payload/float64(machines-1), 1.1*leader.payload/2; each > want {
			t.Errorf("the idle leader of %d sends %.0f B/s to each machine, want at most %.0f", machines, each, want)
		}
		if want := 1.1 * follower.payload; largerFollower.payload > want {
			t.Errorf("an idle follower among %d sends %v, want at most %.0f B/s", machines, largerFollower, want)
		}
	})
}

func TestIdleTrafficIsLinear(t *testing.T) { expectLinearTraffic(t, 5, time.Minute) }

// idleLeaderWithSites returns the traffic of the leader of three machines.
func idleLeaderWithSites(t *testing.T, sites int, d time.Duration) (leader rate) {
	runNearby(t, func(t *testing.T, w *mt.World) {
		for i := range sites {
			w.NewSite(fmt.Sprint("site", i))
		}
		w.StartCluster(3, w.Sites...)
		leader, _ = idleTraffic(t, w, d)
	})
	return leader
}

// TestSitesShareHeartbeats checks that three sites stay within the limit for one.
func TestSitesShareHeartbeats(t *testing.T) {
	if leader := idleLeaderWithSites(t, 3, 30*time.Second); leader.payload > maxIdleRate {
		t.Errorf("the idle leader of three sites sends %v, want at most %d B/s", leader, maxIdleRate)
	}
}

// busiestLine returns the most bytes that a machine sends, to other routers and machines, for each byte of a page.
// It subtracts the traffic of the idle site. The result is the median of several periods, because tunnels are built
// and lose packets in some.
func busiestLine(t *testing.T, machines int) float64 {
	const period, periods = 10 * time.Second, 3
	var busiest []float64
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(machines, site)
		c := newCrowd(w, site, 60, netprofile.Profile{})
		time.Sleep(10 * time.Second)

		// sent returns what each machine sends while pages are requested at that rate, and until they have ended.
		sent := func(perSecond float64) (lines []int, served int) {
			for _, m := range w.Machines {
				lines = append(lines, -m.Edge.Line.Sent())
			}
			end := time.Now().Add(period + 5*time.Second)
			if perSecond > 0 {
				served = c.offer(perSecond, period).bytes
			}
			time.Sleep(time.Until(end))
			for i, m := range w.Machines {
				lines[i] += m.Edge.Line.Sent()
			}
			return lines, served + c.takeCounts().bytes
		}
		idle, _ := sent(0)
		for range periods {
			busy, served := sent(12)
			var all []float64
			for i := range busy {
				all = append(all, float64(busy[i]-idle[i])/float64(served))
			}
			t.Logf("for each of %d bytes served, the machines send %.3f", served, all)
			busiest = append(busiest, slices.Max(all))
		}
		c.pages.Wait()
	})
	slices.Sort(busiest)
	return busiest[len(busiest)/2]
}

func TestClusterCarriesAsMuchAsOneMachine(t *testing.T) {
	// A page costs the owner more if another machine serves it. maxRatio leaves room for the machines' shares of
	// a few dozen random visitors, which often differ by a third.
	const maxRatio = 1.2
	one, three := busiestLine(t, 1), busiestLine(t, 3)
	t.Logf("for each byte served, one machine sends %.3f, and the busiest of three %.3f", one, three)
	if three > maxRatio*one {
		t.Errorf("the busiest of three sends %.3f times as much as one machine, want at most %v", three/one, maxRatio)
	}
}
