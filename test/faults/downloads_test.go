package faults

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// A fileDownload is a visitor's download of a file that all machines have.
type fileDownload struct {
	done chan struct{}
	err  error // set once done is closed

	mu           sync.Mutex
	lastProgress time.Time
	longestPause time.Duration
}

// newFileCluster returns a cluster that has yet to start. Its target is TCP, since the proxy for HTTP holds a lock
// while a write waits, which stops the virtual clock.
func newFileCluster(t *testing.T, w *mt.World, machines int, oneAtATime ...string) *webCluster {
	c := &webCluster{w, t, w.NewSite(upprocess.MainSite, oneAtATime...)}
	for range machines {
		w.NewMachine(c.site).File.Table(c.site).Scheme = "tcp"
	}
	w.LAN.RoundTrip = func(_, _ string) time.Duration { return 20 * time.Millisecond }
	return c
}

// visitorOf returns a new visitor whose pages come from a machine.
func (c *webCluster) visitorOf(m *mt.Machine) *mt.Visitor {
	for seed := range uint64(40) {
		v := c.NewPublicVisitor(medianProfile, seed)
		if page, _ := v.Get(c.site, time.Minute); page == m.Name {
			return v
		}
	}
	c.t.Fatalf("no visitor has got a page from %s", m.Name)
	return nil
}

// beginFile starts a download that takes about that long, and returns after its first ten seconds.
func (c *webCluster) beginFile(v *mt.Visitor, duration time.Duration) *fileDownload {
	ctx, cancel := context.WithCancel(c.t.Context())
	d := &fileDownload{done: make(chan struct{}), lastProgress: time.Now()}
	c.t.Cleanup(cancel)
	go func() {
		defer close(d.done)
		d.err = v.GetFile(ctx, c.site, int64(duration.Seconds())*int64(medianProfile.Rate), d.noteProgress)
	}()
	time.Sleep(10 * time.Second)
	return d
}

func (d *fileDownload) noteProgress() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.longestPause = max(d.longestPause, time.Since(d.lastProgress))
	d.lastProgress = time.Now()
}

// expectEnd waits for a download, and checks its result and its pauses.
func (c *webCluster) expectEnd(d *fileDownload, want error, pauseLimit time.Duration) {
	c.t.Helper()
	select {
	case <-d.done:
	case <-time.After(10 * time.Minute):
		c.t.Fatal("the download has not ended within ten minutes")
	}
	c.t.Logf("longest pause: %v", d.longestPause)
	if !errors.Is(d.err, want) || d.longestPause > pauseLimit {
		c.t.Errorf("the download ended with %v, and paused for %v; want %v, and at most %v", d.err, d.longestPause, want, pauseLimit)
	}
}

func (c *webCluster) expectFileGets(want int) {
	c.t.Helper()
	got := 0
	for _, m := range c.Machines {
		got += m.Application(c.site).FileGets()
	}
	if got != want {
		c.t.Errorf("the applications got %d requests for the file, want %d", got, want)
	}
}

// downloadsMetric returns a machine's count of continued or refused downloads.
func downloadsMetric(m *mt.Machine, result string) int {
	for _, line := range m.Metrics() {
		if value, ok := strings.CutPrefix(line, fmt.Sprintf("onelease_backend_downloads_total{result=%q} ", result)); ok {
			return testkit.Must(strconv.Atoi(value))
		}
	}
	return -1
}

// An outage takes a machine from its downloads, and returns once it has been undone.
type outage struct {
	name       string
	pauseLimit time.Duration
	run        func(*webCluster, *mt.Machine)
}

var outages = []outage{
	{"crash", 20 * time.Second, func(c *webCluster, m *mt.Machine) {
		m.Kill()
		time.Sleep(30 * time.Second)
		testkit.Check(c.t, m.Start())
	}},
	{"power cut", 35 * time.Second, func(c *webCluster, m *mt.Machine) {
		c.LAN.Hang(m.Name)
		m.Kill()
		m.ClearMemory()
		time.Sleep(40 * time.Second)
		c.LAN.Heal()
		testkit.Check(c.t, m.Start())
	}},
	{"hang", 35 * time.Second, func(c *webCluster, m *mt.Machine) {
		c.LAN.Hang(m.Name)
		m.Edge.SetPaused(true)
		time.Sleep(35 * time.Second)
		c.LAN.Heal()
		m.Edge.SetPaused(false)
	}},
	{"restart", 20 * time.Second, func(c *webCluster, m *mt.Machine) {
		testkit.Check(c.t, m.Restart())
	}},
	{"drain", 15 * time.Second, func(c *webCluster, m *mt.Machine) {
		testkit.Check(c.t, m.Drain())
		time.Sleep(25 * time.Second)
		if host := m.Backend(c.site).Host(); !host.Idle() {
			c.t.Errorf("%s still has streams after its drain limit", m.Name)
		}
		testkit.Check(c.t, m.Undrain())
	}},
}

// TestDownloadOutlastsTwoMachines takes a download's machine away in each role and each way. Its heir is then stopped
// or drained.
func TestDownloadOutlastsTwoMachines(t *testing.T) {
	var seed uint64
	for _, role := range victimRoles {
		for _, o := range outages {
			seed++
			runOutages(t, seed, role, o)
		}
	}
}

// TestDownloadOutlastsItsOwner is the part of TestDownloadOutlastsTwoMachines that every change must pass.
func TestDownloadOutlastsItsOwner(t *testing.T) {
	crash, drain := outages[0], outages[4]
	runOutages(t, 100, victimRoles[0], crash)
	runOutages(t, 101, victimRoles[1], drain)
}

func runOutages(t *testing.T, seed uint64, role victimRole, o outage) {
	t.Run(role.name+"/"+o.name, func(t *testing.T) {
		switches.SkipUnlessLong(t) // simulates a cluster for minutes
		t.Parallel()
		mt.Run(t, seed, func(t *testing.T, w *mt.World) {
			c := newFileCluster(t, w, 3)
			w.StartAll()
			victim := c.assign(role, seed)
			time.Sleep(time.Minute)
			d := c.beginFile(c.visitorOf(victim), 140*time.Second)
			for _, m := range c.Machines {
				m.CheckSecrets()
			}

			restart, drain := outages[3], outages[4]
			second := restart
			if o.name == drain.name {
				second = drain
			}
			for i, o := range []outage{o, second} {
				o.run(c, victim)
				time.Sleep(20 * time.Second)
				c.expectFileGets(2 + i)
				victim = c.Owner(c.site)
				if n := downloadsMetric(victim, "continued"); n == 0 {
					t.Errorf("the owner %s has continued no download", victim.Name)
				}
			}
			c.expectEnd(d, nil, o.pauseLimit)
		})
	})
}

// TestDownloadEndsAtMostTwoProcesses has a download that crashes each machine whose application gets its request.
func TestDownloadEndsAtMostTwoProcesses(t *testing.T) {
	for seed, role := range victimRoles {
		t.Run(role.name, func(t *testing.T) {
			switches.SkipUnlessLong(t) // simulates a cluster for minutes
			t.Parallel()
			mt.Run(t, uint64(seed), func(t *testing.T, w *mt.World) {
				c := newFileCluster(t, w, 3)
				w.StartAll()
				victim := c.assign(role, uint64(seed))
				d := c.beginFile(c.visitorOf(victim), 5*time.Minute)

				if crashes := c.crashAtEachFileGet(90 * time.Second); crashes != 2 {
					t.Errorf("the download has crashed %d processes, want 2", crashes)
				}
				c.expectEnd(d, syscall.ECONNRESET, 40*time.Second)
			})
		})
	}
}

// crashAtEachFileGet kills a machine as soon as its application has a request for a file, and restarts it as systemd
// would. It returns the number of crashes in that time.
func (c *webCluster) crashAtEachFileGet(duration time.Duration) (crashes int) {
	const restartDelay = 2 * time.Second
	handled := map[*mt.Machine]int{}
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		for _, m := range c.Machines {
			if gets := m.Application(c.site).FileGets(); gets > handled[m] {
				handled[m] = gets
				crashes++
				m.Kill()
				time.Sleep(restartDelay)
				testkit.Check(c.t, m.Start())
			}
		}
	}
	return crashes
}

// TestStopsPassADownloadOnRepeatedly restarts or drains the machine of a download five times.
func TestStopsPassADownloadOnRepeatedly(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := newFileCluster(t, w, 3)
		w.StartAll()
		d := c.beginFile(c.visitorOf(c.Owner(c.site)), 4*time.Minute)

		restart, drain := outages[3], outages[4]
		for _, o := range []outage{restart, drain, restart, restart, drain} {
			o.run(c, c.Owner(c.site))
			time.Sleep(15 * time.Second)
		}
		c.expectEnd(d, nil, restart.pauseLimit)
		c.expectFileGets(6)
	})
}

// TestDownloadThatCanFinishStays checks that neither a stop nor a drain lets go before the drain limit.
func TestDownloadThatCanFinishStays(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := newFileCluster(t, w, 3)
		for _, m := range w.Machines {
			m.File.DrainLimit = "5m"
		}
		w.StartAll()

		owner := c.Owner(c.site)
		d := c.beginFile(c.visitorOf(owner), time.Minute)
		testkit.Check(t, owner.Drain())
		c.expectEnd(d, nil, 5*time.Second)
		time.Sleep(6 * time.Minute)
		if got := c.Owner(c.site); got != owner {
			t.Errorf("owner after a drain that has left no download = %s, want still %s", got.Name, owner.Name)
		}
		testkit.Check(t, owner.Undrain())

		d = c.beginFile(c.visitorOf(owner), time.Minute)
		owner.Stop()
		c.expectEnd(d, nil, 15*time.Second)
		c.expectFileGets(2)
	})
}

// TestHeirOffDutyPassesDownloadsOn checks that an owner which takes no new visitors gets no repeated request either.
func TestHeirOffDutyPassesDownloadsOn(t *testing.T) {
	for name, leaveDuty := range map[string]func(*webCluster, *mt.Machine){
		"drained":   func(c *webCluster, m *mt.Machine) { testkit.Check(c.t, m.Drain()) },
		"unhealthy": func(c *webCluster, m *mt.Machine) { m.Application(c.site).Set(mt.Down) },
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := newFileCluster(t, w, 3)
				w.StartAll()
				owner, victim := c.Machines[0], c.Machines[1]
				d := c.beginFile(c.visitorOf(victim), 100*time.Second)
				leaveDuty(c, owner)
				time.Sleep(30 * time.Second)

				victim.Kill()
				c.expectEnd(d, nil, 20*time.Second)
				if gets, refused := owner.Application(c.site).FileGets(), downloadsMetric(owner, "refused"); gets != 0 || refused != 0 {
					t.Errorf("the first owner got %d requests, and refused %d downloads; want none", gets, refused)
				}
			})
		})
	}
}

func TestBlockedVisitorsDownloadIsReset(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := newFileCluster(t, w, 3)
		w.StartAll()
		victim := c.Machines[1]
		v := c.visitorOf(victim)
		d := c.beginFile(v, 2*time.Minute)
		c.LAN.Hang(victim.Name)
		_ = c.Block(c.site, v) // its result may name the machine that does not answer

		c.expectEnd(d, syscall.ECONNRESET, 30*time.Second)
		c.expectFileGets(1)
		if n := downloadsMetric(c.Machines[0], "refused"); n != 1 {
			c.t.Errorf("the owner has refused %d downloads, want 1", n)
		}
	})
}

// TestLiveCopysDownloadIsReset checks that the standby gets no request that was meant for the live copy.
func TestLiveCopysDownloadIsReset(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := newFileCluster(t, w, 3, "m1", "m2")
		w.StartAll()
		d := c.beginFile(c.visitorOf(w.Machines[0]), 2*time.Minute)
		testkit.Check(t, w.Machines[1].Choose(c.site))
		c.expectEnd(d, syscall.ECONNRESET, 30*time.Second)

		d = c.beginFile(c.visitorOf(w.Machines[1]), 2*time.Minute)
		w.Machines[1].Kill()
		c.expectEnd(d, syscall.ECONNRESET, recoveryLimit)
		c.expectFileGets(2)
	})
}

// TestLoneMachinesDownloadIsReset checks a cluster that has one machine.
func TestLoneMachinesDownloadIsReset(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := newFileCluster(t, w, 1)
		w.StartAll()
		m := w.Machines[0]
		for _, end := range []func(){m.Kill, m.Stop} {
			d := c.beginFile(c.visitorOf(m), 2*time.Minute)
			end()
			testkit.Check(t, m.Start())
			c.expectEnd(d, syscall.ECONNRESET, 30*time.Second)
		}
		c.expectFileGets(2)
	})
}

// TestInheritedDownloadsDisplaceNoPage checks that an heir does not take its new downloads for a crowd.
func TestInheritedDownloadsDisplaceNoPage(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := newFileCluster(t, w, 3)
		w.StartAll()
		owner := c.Owner(c.site)
		var visitors []*mt.Visitor
		for range 12 {
			visitors = append(visitors, c.visitorOf(owner))
		}
		downloads := make([]*fileDownload, len(visitors))
		var beginning sync.WaitGroup
		for i, v := range visitors {
			beginning.Go(func() { downloads[i] = c.beginFile(v, 40*time.Second) })
		}
		beginning.Wait()

		owner.Kill()
		time.Sleep(10 * time.Second)
		var pages sync.WaitGroup
		for seed := range uint64(20) {
			v := c.NewPublicVisitor(medianProfile, seed)
			pages.Go(func() { c.expectPage(v) })
			time.Sleep(time.Second)
		}
		pages.Wait()
		for _, d := range downloads {
			c.expectEnd(d, nil, 20*time.Second)
		}
	})
}
