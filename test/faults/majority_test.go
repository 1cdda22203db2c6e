package faults

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// These tests have serve-without-majority. majorityguards_test.go has those in which it must not act.

const (
	// aloneLimit is how long an owner may take to serve alone, and handoverLimit how long a leader may take to relieve it.
	aloneLimit    = 30 * time.Second
	handoverLimit = 10 * time.Second
	// lateWait is the wait from which a request is late.
	lateWait = 30 * time.Second
)

// newOutlivingCluster returns a cluster with the setting that has yet to start.
func newOutlivingCluster(t *testing.T, w *mt.World, machines int) *webCluster {
	c := newFileCluster(t, w, machines)
	c.site.ServeWithoutMajority = true
	for _, m := range w.Machines {
		m.File.Table(c.site).ServeWithoutMajority = true
	}
	return c
}

// runOutliving runs test in parallel, on three machines whose leases have reached their routers.
func runOutliving(t *testing.T, name string, seed uint64, test func(*webCluster)) {
	t.Run(name, func(t *testing.T) {
		switches.SkipUnlessLong(t) // simulates a cluster for minutes
		t.Parallel()
		mt.Run(t, seed, func(t *testing.T, w *mt.World) {
			c := newOutlivingCluster(t, w, 3)
			w.StartAll()
			time.Sleep(time.Minute)
			test(c)
		})
	})
}

// separateAll takes all links between the machines away, and returns when m serves alone.
func (c *webCluster) separateAll(m *mt.Machine) {
	c.t.Helper()
	lostLinks(c.World, nil, true)
	c.awaitAlone(m)
}

func (c *webCluster) awaitAlone(m *mt.Machine) {
	c.t.Helper()
	c.Await(m.Name+" to serve alone", aloneLimit, func() bool { return m.ServesAlone(c.site) })
}

// A tally counts the requests of a site's new, browsing and idle visitors.
type tally struct {
	*webCluster
	seeds     atomic.Uint64
	ctx       context.Context
	cancel    context.CancelFunc
	visits    sync.WaitGroup
	all, late atomic.Int64
}

func (c *webCluster) startTally() *tally {
	y := &tally{webCluster: c}
	y.ctx, y.cancel = context.WithCancel(c.t.Context())
	for _, pause := range []time.Duration{8, 11, 70, 130, 200, 290} {
		v := y.newVisitor()
		y.visits.Go(func() {
			for y.request(v); retry.Sleep(y.ctx, pause*time.Second); {
				y.request(v)
			}
		})
	}
	y.visits.Go(func() {
		for retry.Sleep(y.ctx, 45*time.Second) {
			y.visits.Go(func() {
				v := y.newVisitor()
				defer v.Leave()
				y.request(v)
			})
		}
	})
	time.Sleep(30 * time.Second)
	return y
}

func (y *tally) newVisitor() *mt.Visitor { return y.NewPublicVisitor(medianProfile, y.seeds.Add(1)) }

// request reloads a page until it arrives, for at most two minutes.
func (y *tally) request(v *mt.Visitor) {
	start := time.Now()
	y.all.Add(1)
	for _, err := v.Get(y.site, lateWait); err != nil; _, err = v.Get(y.site, lateWait) {
		y.Logf("a request of %s has failed: %v", y.site.Name, err)
		if time.Since(start) > 2*time.Minute {
			break
		}
		time.Sleep(time.Second)
	}
	if wait := time.Since(start); wait > lateWait {
		y.Logf("a request of %s has waited %v", y.site.Name, wait)
		y.late.Add(1)
	}
}

// check ends the visits, of which at most 2 % may have been late.
func (y *tally) check() {
	y.t.Helper()
	y.cancel()
	y.visits.Wait()
	all, late := y.all.Load(), y.late.Load()
	y.t.Logf("%s: %d of %d requests waited over %v", y.site.Name, late, all, lateWait)
	if late*50 > all {
		y.t.Errorf("%s: %d of %d requests were late, want at most 2 %%", y.site.Name, late, all)
	}
}

// expectRenewed checks for that long that the netDB has a LeaseSet which floodfills would keep, that its date only
// rises, and that its expiry does not move back. The exception is an expiry set by another machine's lease, which the
// leader may remove if that router has only just returned.
func (c *webCluster) expectRenewed(owner *mt.Machine, duration time.Duration) {
	c.t.Helper()
	last := c.Lookup(c.site)
	floor := last.Expires
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(time.Second) {
		ls := c.Lookup(c.site)
		switch {
		case ls == nil || time.Until(ls.Expires) <= 51*time.Second:
			c.t.Fatalf("the netDB has %+v, want a LeaseSet with over 51 s left", ls)
		case ls.Published.Before(last.Published) || ls.Expires.Before(floor):
			c.t.Fatalf("the LeaseSet is from %v until %v, want at least %v and %v", ls.Published, ls.Expires, last.Published, floor)
		}

		last = ls
		youngest := slices.MaxFunc(ls.Leases, func(a, b i2p.Lease) int { return a.End.Compare(b.End) })
		if owner.Holds(c.site, youngest) {
			floor = ls.Expires
		}
	}
}

// expectHandover calls repair, and checks that a leader takes the signing over from the owner, unnoticed.
func (c *webCluster) expectHandover(owner *mt.Machine, repair func()) {
	c.t.Helper()
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() { c.expectRenewed(owner, 3*time.Minute) })
	alonesDate := c.Lookup(c.site).Published
	repair()

	c.Await("a leader", time.Minute, func() bool { return c.Leader() != nil })
	electedAt := time.Now()
	c.Await("the leader to sign", handoverLimit, func() bool {
		signed := owner.Node().Store().State().Destination(c.site.Keys.Destination.Hash()).Merged
		return int64(signed.Published) >= electedAt.Unix()-1 && int64(signed.Published) > alonesDate.Unix()
	})
	if owner.ServesAlone(c.site) || c.Owner(c.site) != owner {
		c.t.Errorf("%s serves alone: %t, and %s is the owner; want it to stay the leader's owner", owner.Name, owner.ServesAlone(c.site), c.Owner(c.site).Name)
	}
	owner.AwaitStatus("up is ready")
	watch.Wait()
	if warnings := c.Warnings(); strings.Contains(warnings, "another program publishes") {
		c.t.Errorf("the leader has taken the owner for another program:\n%s", warnings)
	}
}

// outliveOutage has the owner serve alone for that long, with a stream that must outlast the return too.
func (c *webCluster) outliveOutage(duration time.Duration, lose, repair func()) {
	owner := c.Owner(c.site)
	_, feed, err := c.visitorOf(owner).Download(c.t.Context(), c.site, duration+2*time.Minute)
	testkit.Check(c.t, err)
	fed := readToEnd(feed)
	y := c.startTally()
	defer y.check()

	lose()
	c.awaitAlone(owner)
	time.Sleep(20 * time.Second) // the other machines' leases are replaced
	c.expectRenewed(owner, duration-aloneLimit)
	c.expectHandover(owner, repair)
	if err := <-fed; err != nil {
		c.t.Errorf("the stream on the owner's machine ended with %v, want it complete", err)
	}
}

func TestOwnerServesAlone(t *testing.T) {
	runOutliving(t, "no links for twelve minutes", 1, func(c *webCluster) {
		c.outliveOutage(12*time.Minute, func() { lostLinks(c.World, nil, true) }, c.LAN.Heal)
	})
}

// TestLoneOwnerSurvivesTheCorrectionOfItsClock has a clock that is wrong when the leader is lost, or becomes so later.
func TestLoneOwnerSurvivesTheCorrectionOfItsClock(t *testing.T) {
	for seed, offset := range []time.Duration{-90 * time.Second, time.Hour} {
		for _, isAlone := range []bool{false, true} {
			runOutliving(t, fmt.Sprintf("%v, already alone: %t", offset, isAlone), uint64(seed), func(c *webCluster) {
				owner := c.Owner(c.site)
				if isAlone {
					c.separateAll(owner)
				}
				lostLinks(c.World, nil, true)
				disturb(c.World, wrongClock(offset), 30*time.Second, owner)

				c.Await(owner.Name+" to serve alone", time.Minute+aloneLimit, func() bool { return owner.ServesAlone(c.site) })
				time.Sleep(20 * time.Second) // the other machines' leases are replaced
				c.expectRenewed(owner, i2p.MaxLeaseSetLife)
				c.NewVisitor().Await(c.site, "", time.Minute)
			})
		}
	}
}

func TestSiteOutlivesItsMajority(t *testing.T) {
	runOutliving(t, "no links for an hour", 2, func(c *webCluster) {
		c.assign(victimRoles[1], 2)
		c.outliveOutage(time.Hour, func() { lostLinks(c.World, nil, true) }, c.LAN.Heal)
	})
	runOutliving(t, "the other machines lose power", 3, func(c *webCluster) {
		others := c.Machines[1:]
		lose := func() {
			for _, m := range others {
				lostLink(c.World, m, true)
				m.Kill()
				m.ClearMemory()
				m.Edge.Kill()
			}
		}
		repair := func() { // one stays down
			lostLink(c.World, others[1], false)
			others[1].Edge.Start()
			testkit.Check(c.t, others[1].Start())
		}
		c.outliveOutage(15*time.Minute, lose, repair)
	})
	runOutliving(t, "the owner's links return last", 5, func(c *webCluster) {
		owner := c.Owner(c.site)
		repair := func() {
			c.healAllBut(owner)
			time.Sleep(15 * time.Second)
			c.Machines[1].AwaitStatus("the leader waits up to 20s for m1")
			c.LAN.Heal()
		}
		c.outliveOutage(12*time.Minute, func() { lostLinks(c.World, nil, true) }, repair)
	})
	runOutliving(t, "the owner has no lease", 4, func(c *webCluster) {
		owner := c.Owner(c.site)
		c.unlistRouterOf(owner)
		c.outliveOutage(15*time.Minute, func() { lostLinks(c.World, nil, true) }, c.LAN.Heal)
	})
}

// TestMajorityIsLostAtEveryMoment varies the age of the leases, and the time of the return.
func TestMajorityIsLostAtEveryMoment(t *testing.T) {
	ages := []time.Duration{0, 200 * time.Second, 410 * time.Second, 440 * time.Second, 470 * time.Second}
	if isSoak() {
		ages = nil
		for age := time.Duration(0); age < i2p.MaxLeaseSetLife; age += 20 * time.Second {
			ages = append(ages, age)
		}
	}
	for i, age := range ages {
		duration := []time.Duration{20 * time.Second, 100 * time.Second, 5 * time.Minute}[i%3]
		runOutliving(t, fmt.Sprintf("after %v for %v", age, duration), uint64(i), func(c *webCluster) {
			owner := c.assign(victimRoles[i%2], uint64(i))
			time.Sleep(age)
			c.separateAll(owner)
			time.Sleep(20 * time.Second)
			c.expectRenewed(owner, duration)
			c.expectPage(c.NewVisitor())
			c.expectHandover(owner, c.LAN.Heal)
		})
	}
}

func TestSitesOutliveTheMajorityOnTheirOwners(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		blog, wiki, shop := w.NewSite(upprocess.MainSite), w.NewSite("wiki"), w.NewSite("shop")
		blog.ServeWithoutMajority = true
		wiki.ServeWithoutMajority = true
		w.StartCluster(3, blog, shop)
		m1, m2 := w.Machines[0], w.Machines[1]
		for _, m := range []*mt.Machine{m2, m1, w.Machines[2]} {
			m.File.Add(wiki)
			testkit.Check(t, m.Reload())
			w.Await("the wiki on "+m.Name, time.Minute, func() bool { return m.Ready(wiki) })
		}
		time.Sleep(time.Minute)
		for _, s := range []*mt.Site{blog, wiki} {
			defer (&webCluster{w, t, s}).startTally().check()
		}

		lostLinks(w, nil, true)
		time.Sleep(15 * time.Minute)
		for m, s := range map[*mt.Machine]*mt.Site{m1: blog, m2: wiki} {
			w.NewVisitor().Await(s, m.Name, mt.PageTimeout)
		}
		m1.AwaitStatus("this machine (m1) serves Destination main alone")
		m2.AwaitStatus("this machine (m2) serves Destination wiki alone")
		if ls := w.Lookup(shop); ls != nil && time.Until(ls.Expires) > 0 {
			t.Errorf("the site without the setting has a LeaseSet until %v, want none", ls.Expires)
		}

		w.LAN.Heal()
		w.NewVisitor().Await(shop, "", time.Minute)
	})
}

// TestLoneOwnerTakesOverOtherStreams checks that the lost machines' streams are orphans: a file continues, and any other
// stream is reset. Both files then outlast the return.
func TestLoneOwnerTakesOverOtherStreams(t *testing.T) {
	runOutliving(t, "files and a feed", 1, func(c *webCluster) {
		owner, other := c.Machines[0], c.Machines[1]
		visitors := []*mt.Visitor{c.visitorOf(owner), c.visitorOf(other), c.visitorOf(other)}
		_, feed, err := visitors[2].Download(c.t.Context(), c.site, downloadTime)
		testkit.Check(c.t, err)
		fed := readToEnd(feed)
		own, continued := c.beginFile(visitors[0], 3*time.Minute), c.beginFile(visitors[1], 3*time.Minute)

		c.separateAll(owner)
		select {
		case err := <-fed:
			if !isReset(err) {
				c.t.Errorf("the other machine's feed ended with %v, want %v", err, syscall.ECONNRESET)
			}
		case <-time.After(time.Minute):
			c.t.Error("the other machine's feed hangs, want a reset")
		}
		time.Sleep(45 * time.Second)
		c.expectHandover(owner, c.LAN.Heal)
		c.expectEnd(own, nil, time.Minute)
		c.expectEnd(continued, nil, time.Minute)
	})
}

// TestLoneOwnerNotifiesVisitors also has a minority of two, whose second machine keeps its visitors but not its leases.
func TestLoneOwnerNotifiesVisitors(t *testing.T) {
	for machines, minority := range map[int]int{3: 1, 5: 2} {
		t.Run(fmt.Sprint(minority, " of ", machines), func(t *testing.T) {
			t.Parallel()
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := newOutlivingCluster(t, w, machines)
				w.StartAll()
				a := c.newAudience()
				defer a.close()
				a.gather()
				a.downloadFrom(w.Machines[minority-1])
				leases := a.leasesByMachine()

				lost := w.Machines[minority:]
				for _, m := range lost {
					lostLink(w, m, true)
				}
				c.awaitAlone(w.Machines[0])
				time.Sleep(noticeLimit)
				for _, m := range w.Machines[1:] {
					a.checkNotices(leases[m])
				}
				time.Sleep(time.Minute)
				a.checkServed(waitLimit)
				c.expectHandover(w.Machines[0], w.LAN.Heal)
				a.checkSurvivors(lost...)
			})
		})
	}
}

// TestLoneOwnerYieldsToANewMajority lets the other machines find each other first.
func TestLoneOwnerYieldsToANewMajority(t *testing.T) {
	runOutliving(t, "the owner returns later", 1, func(c *webCluster) {
		owner := c.Owner(c.site)
		c.separateAll(owner)
		time.Sleep(2 * time.Minute)
		visitor := c.visitorOf(owner) // only the owner has its session

		c.healAllBut(owner)
		owner.AwaitStatus("does not serve it alone: another machine has published the site")
		yieldedAt := time.Now()
		awaitNewVisitor(c.World, c.site, "m2", "m3")

		c.LAN.Heal()
		visitor.Await(c.site, "", waitLimit)
		c.expectNoSignatureSince(yieldedAt)
	})
}

// TestLeaderAwaitsOnlyALoneOwner checks that the wait for an owner does not delay an ordinary failover, or one without the
// setting.
func TestLeaderAwaitsOnlyALoneOwner(t *testing.T) {
	expectSuccessor := func(c *webCluster, lost *mt.Machine) {
		c.Await("a leader", time.Minute, func() bool { return c.Leader() != nil })
		c.Await("another owner", 10*time.Second, func() bool {
			return slices.ContainsFunc(c.Machines, func(m *mt.Machine) bool { return m != lost && !m.Backend(c.site).OwnStatus().StandsBy })
		})
	}
	runOutliving(t, "the leading owner is lost", 1, func(c *webCluster) {
		lostLink(c.World, c.Machines[0], true)
		expectSuccessor(c, c.Machines[0])
	})
	runOutliving(t, "the owner's process has died in the outage", 1, func(c *webCluster) {
		c.separateAll(c.Machines[0])
		c.Machines[0].Kill()
		time.Sleep(10 * time.Second)
		c.LAN.Heal()
		expectSuccessor(c, c.Machines[0])
	})
	runOutliving(t, "the others start without the owner", 1, func(c *webCluster) {
		lostLink(c.World, c.Machines[0], true)
		killTogether(c.Machines)
		for _, m := range c.Machines[1:] {
			testkit.Check(c.t, m.Start())
		}
		expectSuccessor(c, c.Machines[0])
	})
	t.Run("an outage without the setting", func(t *testing.T) {
		runWorld(t, func(t *testing.T, w *mt.World) {
			c := newFileCluster(t, w, 3)
			w.StartAll()
			lostLinks(w, nil, true)
			time.Sleep(time.Minute)
			c.healAllBut(w.Machines[0])
			expectSuccessor(c, w.Machines[0])
		})
	})
}

// healAllBut lets all machines but m reach each other.
func (c *webCluster) healAllBut(m *mt.Machine) {
	c.LAN.Heal()
	lostLink(c.World, m, true)
}

func TestStatusOfALoneOwner(t *testing.T) {
	runOutliving(t, "during and after an outage", 1, func(c *webCluster) {
		owner := c.Owner(c.site)
		owner.AwaitStatus("up is ready", "[+] without-majority")
		lostLinks(c.World, nil, true)
		owner.AwaitStatus("does not serve it alone: a majority of the other machines may still publish the site")
		c.awaitAlone(owner)
		since := time.Now().UTC().Format("2006-01-02 15:04")

		time.Sleep(12 * time.Minute)
		owner.AwaitStatus("up is not ready", "serves the site alone since "+since, "its loss or restart would end the site", "[+] reachable")
		c.Machines[1].AwaitStatus("up is not ready", "m1 may be serving the site alone")
		for _, m := range c.Machines {
			if status := m.Status(); strings.Contains(status, "expired") {
				c.t.Errorf("the status of %s mentions an expiry:\n%s", m.Name, status)
			}
		}
		if !slices.Contains(owner.Metrics(), "onelease_cluster_majority 0") {
			c.t.Error("the metrics lack onelease_cluster_majority 0")
		}
		if warnings := c.Warnings(); strings.Count(warnings, "serves the site alone, and its loss or restart") < 12 {
			c.t.Errorf("the log does not repeat every minute that the owner serves alone:\n%s", warnings)
		}

		owner.File.Table(c.site).Settings = "weight = 2"
		expectError(c.t, "a reload that needs a restart", owner.Reload(), "but only once the cluster has a leader")

		lostUplink(c.World, owner, true)
		owner.AwaitStatus("cannot renew the LeaseSet at present")
		lostUplink(c.World, owner, false)
		c.LAN.Heal()
		owner.AwaitStatus("up is ready")
	})
}

func TestStatusNamesAMachineWithoutTheSetting(t *testing.T) {
	runOutliving(t, "until it has it", 1, func(c *webCluster) {
		m3 := c.Machines[2]
		for _, step := range []struct {
			hasSetting bool
			want       string
		}{{false, "[!] without-majority: serve-without-majority is missing on m3"}, {true, "[+] without-majority"}} {
			m3.File.Table(c.site).ServeWithoutMajority = step.hasSetting
			testkit.Check(c.t, m3.Restart())
			m3.AwaitStatus("up is ready")
			c.Machines[0].AwaitStatus(step.want)
		}
	})
}

// TestRevisionAddsTheSettingOneMachineAtATime counts the machines on which the site runs.
func TestRevisionAddsTheSettingOneMachineAtATime(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		d.apply(0, d.write(staticSite("notes", ""), "x"))
		for _, keys := range []string{"serve-without-majority = true", ""} {
			before := map[*mt.Machine]*clustermember.Backend{}
			for _, m := range d.Machines {
				before[m] = m.Backend(d.site)
			}
			var applying sync.WaitGroup
			applying.Go(func() { d.apply(0, d.write(staticSite("notes", keys), "x")) })

			var restarts []time.Time
			d.Await("the site to restart on all machines", 10*time.Minute, func() bool {
				for m, old := range before {
					if b := m.Backend(d.site); b != nil && b != old {
						delete(before, m)
						restarts = append(restarts, time.Now())
					}
				}
				return len(before) == 0
			})
			applying.Wait()
			if gap := restarts[1].Sub(restarts[0]); gap < 5*time.Second {
				t.Errorf("with %q the second machine restarted the site %v after the first, want it to await that one's trial", keys, gap)
			}
		}
	})
}
