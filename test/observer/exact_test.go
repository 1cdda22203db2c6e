package observer

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/logtest"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// The tests with a storeLog run whole sites in a small private network, where no build and no tunnel
// fails. A site's keys determine its schedule.

// A storeLog describes the LeaseSets that a site's routers were asked to publish.
type storeLog struct {
	routers []*ct.Router
	seen    map[*ct.Router]int
	last    *leaseplan.Signed
	lastAt  time.Time
	lines   []string
	private *blind.Site // if the site is private
}

func (l *storeLog) newRouter(network *ct.Network) *ct.Router {
	l.routers = append(l.routers, network.NewRouter())
	return l.routers[len(l.routers)-1]
}

func (l *storeLog) parse(signed []byte) *leaseplan.Signed {
	if l.private == nil {
		return ct.Must(leaseplan.Parse(signed))
	}
	return &leaseplan.Signed{LeaseSet2: ct.Must(l.private.Open(ct.Must(blind.Parse(signed))))}
}

// watch records the stores, second by second, until the given time.
func (l *storeLog) watch(until time.Time) {
	if l.seen == nil {
		l.seen = map[*ct.Router]int{}
	}
	for time.Now().Before(until) {
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
		for _, r := range l.routers {
			published, _ := r.Recorded()
			for _, signed := range published[l.seen[r]:] {
				l.last, l.lastAt = l.parse(signed), time.Now()
				line := l.lastAt.Format(time.TimeOnly) + " dated " + l.last.Published.Format(time.TimeOnly) + " ends"
				for _, lease := range l.last.Leases {
					line += " " + lease.End.Format(time.TimeOnly)
				}
				l.lines = append(l.lines, line)
			}
			l.seen[r] = len(published)
		}
	}
}

// bubbleStart is when a synctest bubble starts. A site's first settleTime depends on its routers.
var bubbleStart = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

const settleTime = 3 * time.Minute

// fixedKeys returns the same keys in every run, so that a failure can be repeated.
func fixedKeys(t *testing.T) *i2p.Keys {
	keys, err := i2p.ReadKeyFile("../../i2p/testdata/tunnel-sig7.dat")
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// runStandalone returns the stores of a site without a cluster that runs from start to end.
func runStandalone(t *testing.T, keys *i2p.Keys, routers int, start, end time.Time) []string {
	return new(storeLog).runStandalone(t, keys, routers, start, end)
}

func (l *storeLog) runStandalone(t *testing.T, keys *i2p.Keys, routers int, start, end time.Time) []string {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		network, config := ct.NewNetwork(t), onelease.Config{Dir: t.TempDir(), Keys: keys, Service: ct.Page("hello"), Logger: ct.Quiet}
		if l.private != nil {
			config.Private = string(l.private.Auth)
		}
		for i := range routers {
			config.Routers = append(config.Routers, onelease.Router{Name: fmt.Sprint("r", i), Own: &onelease.OwnRouter{Dial: l.newRouter(network).Dial}})
		}
		time.Sleep(time.Until(start))
		defer ct.Must(onelease.Start(config)).Close()
		l.watch(start.Add(settleTime))
		l.lines = nil
		l.watch(end)
	})
	return l.lines
}

func requireSameStores(t *testing.T, got, want []string) {
	t.Helper()
	if len(want) < 4 {
		t.Fatalf("%d stores to compare with, want at least 4", len(want))
	}
	got, want = append(got, "nothing"), append(want, "nothing")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("store %d: %s, want %s", i, got[i], want[i])
		}
	}
}

// TestSameLeaseSets checks that one, three and five routers publish the same number of leases, with
// the same end times, in the same seconds.
func TestSameLeaseSets(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network
	keys, start := fixedKeys(t), bubbleStart.Add(20*time.Second)
	want := runStandalone(t, keys, 1, start, start.Add(21*time.Minute))
	for _, routers := range []int{3, 5} {
		t.Run(fmt.Sprint(routers, " routers"), func(t *testing.T) {
			requireSameStores(t, runStandalone(t, keys, routers, start, start.Add(21*time.Minute)), want)
		})
	}
}

// TestSamePrivateLeaseSets checks that a private site on three routers encrypts exactly the LeaseSets that
// a public one on one router publishes, in the same seconds.
func TestSamePrivateLeaseSets(t *testing.T) {
	switches.SkipUnlessLong(t)                                // simulates a network
	keys, start := fixedKeys(t), bubbleStart.Add(time.Minute) // after the handover at midnight
	end, log := start.Add(21*time.Minute), storeLog{private: &blind.Site{Keys: keys, Auth: blind.X25519}}
	requireSameStores(t, log.runStandalone(t, keys, 3, start, end), runStandalone(t, keys, 1, start, end))
}

// TestPlannedChangesInCluster checks that a cluster publishes exactly what an undisturbed site on one
// router does, while it gets another router, leader and owner, and a router is drained and stopped.
func TestPlannedChangesInCluster(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network
	var log storeLog
	var start, end time.Time
	keys := fixedKeys(t)
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		network, c := ct.NewNetwork(t), ct.NewWithKeys(t, keys, 2, nil)
		c.AddFrontend("f1", ct.OnRouter(log.newRouter(network)))
		c.AddFrontend("f2", ct.OnRouter(log.newRouter(network)))
		time.Sleep(time.Until(bubbleStart.Add(time.Minute)))
		c.AddBackend("w1", nil)
		log.watch(time.Now().Add(time.Minute))
		c.AddBackend("w2", nil)
		start = log.last.Expires.Add(time.Second - leaseLifetime*time.Second)
		end = start.Add(21 * time.Minute)
		log.watch(start.Add(settleTime))
		log.lines = nil

		c.AddFrontend("f3", ct.OnRouter(log.newRouter(network)))
		log.watch(start.Add(4 * time.Minute))
		ct.Check(ct.Command(c, (*controlplane.Conn).Drain, &clusterpb.DrainRequest{Frontend: "f1"}))
		for _, at := range []time.Duration{5 * time.Minute, 14 * time.Minute} { // before and after the first renewals
			log.watch(start.Add(at))
			leader, owner := c.Leader().Name(), c.Status().GetOwner()
			ct.Check(ct.Command(c, (*controlplane.Conn).Change, &clusterpb.ChangeRequest{Kind: clusterpb.ChangeRequest_KIND_TRANSFER}))
			log.watch(time.Now().Add(30 * time.Second))
			c.Backends[owner].HandOver()
			log.watch(time.Now().Add(30 * time.Second))
			if s := c.Status(); s.GetLeaderName() == leader || s.GetOwner() == owner || s.GetUnreachable() != "" {
				t.Fatalf("status = %v, want a reachable site with a leader other than %s and an owner other than %s", s, leader, owner)
			}
		}
		if n := c.Router("f1").GetListed(); n != 0 {
			t.Errorf("the drained router has %d leases, want 0", n)
		}
		c.Kill("f1")
		log.watch(end)
		if n := c.Router("f3").GetListed(); n == 0 {
			t.Error("the new router has no lease, want at least 1")
		}
	})
	requireSameStores(t, log.lines, runStandalone(t, keys, 1, start, end))
}

// TestRefusingEdge checks that the LeaseSet keeps to its schedule while one of three edges refuses all
// tunnels for half an hour. Public peers pause and leave at random, so some tunnels die. Only their
// replacements may be unscheduled.
func TestRefusingEdge(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network
	const forcedRenewals = 2   // the schedule of this site's keys renews that many leases early
	t.Run("reliable peers", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			if early, _ := runRefusingEdge(t, true); early > forcedRenewals {
				t.Errorf("%d leases were removed early, want at most %d", early, forcedRenewals)
			}
		})
	})
	t.Run("public peers", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			if early, died := runRefusingEdge(t, false); early > forcedRenewals+died {
				t.Errorf("%d leases were removed early, want at most %d, and one for each of the %d tunnels that died", early, forcedRenewals, died)
			}
		})
	})
}

// runRefusingEdge returns how many leases were removed early during the refusals, and how many inbound tunnels died.
func runRefusingEdge(t *testing.T, reliable bool) (early, died int) {
	time.Sleep(time.Until(epoch))
	stores := make(chan netsim.Store, 1000)
	n := netsim.New(t, netsim.Config{Seed: 1, Routers: 6000, Floodfills: 400, Reliable: reliable, Stored: func(s netsim.Store) { stores <- s }})
	var log logtest.Buffer
	startRouter := func(m *netsim.Machine) *router.Router {
		debug := slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})
		m.Config.Log = slog.New(slog.NewMultiHandler(m.Config.Log.Handler(), debug))
		return m.Start()
	}
	countDeaths := func() int { return strings.Count(log.String(), `"tunnel failed its tests" inbound=true`) }
	refusing := n.NewMachineBehindEdge(false)
	site := n.NewSite(startRouter(refusing), startRouter(n.NewMachineBehindEdge(false)), startRouter(n.NewMachineBehindEdge(false)))

	time.Sleep(10 * time.Minute)
	diedBefore := countDeaths()
	time.Sleep(time.Minute) // the renewed leases will outlive the outbound tunnels
	refusing.SetEdgeRefusing(true)
	start, leases, unserved := time.Now(), stats{}, 0
	for time.Since(start) < 30*time.Minute {
		v := site.Visit()
		if leases.add(float64(v.Leases)); !v.Served() {
			unserved++
		}
		if s := site.Balancer.Status().GetFrontends()[0]; !s.GetUp() || (s.GetSuspected() && s.GetListed() > 0) {
			t.Fatalf("router behind the refusing edge after %v = %v, want it up and not suspected", time.Since(start), s)
		}
	}
	if n := site.Balancer.Status().GetFrontends()[0].GetListed(); n != 0 {
		t.Errorf("the router behind the refusing edge has %d leases, want 0", n)
	}
	if unserved > 1 || leases.mean() < 3.5 { // the other routers' own lanes have 2.7 leases
		t.Errorf("%d visits failed, and they saw %.2f leases on average; want at most 1, and at least 3.5", unserved, leases.mean())
	}

	var all []netsim.Store
	for len(stores) > 0 {
		all = append(all, <-stores)
	}
	for i, s := range all {
		if !s.Published.After(start) || !s.Published.After(all[i-1].Published) {
			continue
		}

		removed := int(crashFeatures(all[i-1:], s.Published)[earlyRemovalsFeature])
		if !reliable && removed > compare(all[i-1].LeaseSet2, s.LeaseSet2).added {
			removed = 1 // a failed tunnel may take others along
		}
		early += removed
	}
	died = countDeaths() - diedBefore
	t.Logf("%.2f leases on average, %d removed early, %d inbound tunnels died", leases.mean(), early, died)
	return early, died
}
