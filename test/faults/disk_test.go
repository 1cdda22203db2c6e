package faults

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// forGood is the duration of a stall that no test outlasts.
const forGood = 24 * time.Hour

func isSoak() bool { return os.Getenv("ONELEASE_SOAK") != "" }

// A diskCase gives roles to m1, whose disk fails. It always owns the site.
type diskCase struct {
	leads      bool
	oneAtATime []string
}

var diskCases = map[string]diskCase{
	"leader with the live copy":   {true, []string{"m1", "m2", "m3"}},
	"follower with the live copy": {false, []string{"m1", "m2", "m3"}},
	"leader and owner":            {true, nil},
	"follower and owner":          {false, nil},
}

// forDiskCases runs test on three machines in each of the diskCases.
func forDiskCases(t *testing.T, test func(*testing.T, *mt.World, *mt.Site)) {
	for name, c := range diskCases {
		t.Run(name, func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				site := w.NewSite("notes", c.oneAtATime...)
				w.StartCluster(3, site)
				if !c.leads {
					testkit.Check(t, w.Machines[1].Lead())
					time.Sleep(reactionTime)
				}
				w.NewVisitor().Await(site, "", time.Minute)
				test(t, w, site)
			})
		})
	}
}

// commitInBackground makes the leader write to its disk, as the next LeaseSet would.
func commitInBackground(t *testing.T, w *mt.World) {
	go w.Leader().Node().Store().Barrier(t.Context())
}

// TestHungDiskCostsOneMachine also stops the machine's application, whose data is on that disk.
func TestHungDiskCostsOneMachine(t *testing.T) {
	forDiskCases(t, func(t *testing.T, w *mt.World, site *mt.Site) {
		hung, v := w.Machines[0], w.NewVisitor()
		v.Await(site, "", time.Minute)
		hung.StallDisk(forGood)
		hung.Application(site).Set(mt.Slow)
		start := time.Now()
		w.Await("a page from another machine", time.Minute, func() bool {
			page, err := v.Get(site, 2*time.Second)
			return err == nil && page != hung.Name && hasOtherOwner(w, site)
		})
		t.Logf("another owner served a page %v after the disk hung", time.Since(start))

		for _, m := range w.Machines {
			m.AwaitStatus("the disk hangs", "2 of 3 voters are up and can write")
		}
		if status := hung.Status(); !strings.Contains(status, "up is not ready") {
			t.Errorf("status of the hung machine:\n%s\nwant it not ready", status)
		}

		// The LeaseSets that were signed before the hang last eleven minutes at most.
		for time.Since(start) < hungWatchTime() {
			if ls := w.Lookup(site); ls == nil || !time.Now().Before(ls.Expires) {
				t.Fatalf("the LeaseSet has expired %v after the disk hung", time.Since(start))
			}
			time.Sleep(time.Second)
		}
		awaitNewVisitor(w, site, "m2", "m3")

		start = time.Now()
		hung.Stop()
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("the process has exited %v after SIGTERM, want at most 5 s", took)
		}
		hung.Application(site).Set(mt.Healthy)
		testkit.Check(t, hung.Start())
		hung.AwaitStatus("up is ready", "3 of 3 up")
	})
}

func hungWatchTime() time.Duration {
	if !isSoak() {
		return 90 * time.Second
	}
	return 12 * time.Minute
}

func hasOtherOwner(w *mt.World, site *mt.Site) bool {
	for _, m := range w.Machines[1:] {
		if !m.Backend(site).OwnStatus().StandsBy {
			return true
		}
	}
	return false
}

// expectNoEffect fetches a page each second for a time, and checks that neither the leader nor the owner has changed.
func expectNoEffect(t *testing.T, w *mt.World, site *mt.Site, duration time.Duration) {
	t.Helper()
	v, term := w.NewVisitor(), w.Leader().Node().Store().Term()
	for start := time.Now(); time.Since(start) < duration; time.Sleep(time.Second) {
		if _, err := v.Get(site, mt.PageTimeout); err != nil {
			t.Fatalf("page after %v: %v", time.Since(start), err)
		}
	}
	for _, m := range w.Machines {
		if got := m.Node().Store().Term(); got > term { // a disk that hangs keeps an older one
			t.Errorf("term of %s = %d, want still %d", m.Name, got, term)
		}
	}
	if moves := w.Moves(site); len(moves) > 0 || hasOtherOwner(w, site) {
		t.Errorf("moves = %+v, and another owner: %v; want neither", moves, hasOtherOwner(w, site))
	}
}

// TestSlowDisksCostNothing stalls each disk in turn, and then all of them for longer than one may.
func TestSlowDisksCostNothing(t *testing.T) {
	forDiskCases(t, func(t *testing.T, w *mt.World, site *mt.Site) {
		for _, m := range w.Machines[:2] {
			m.StallDisk(25 * time.Second)
			commitInBackground(t, w)
			expectNoEffect(t, w, site, 30*time.Second)
		}
		for _, m := range w.Machines {
			m.StallDisk(50 * time.Second)
		}
		commitInBackground(t, w)
		expectNoEffect(t, w, site, time.Minute)
	})
}

// TestHungDiskReturns repairs the disk of a process that has left its work to the others.
func TestHungDiskReturns(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		c.m1.StallDisk(2 * time.Minute)
		c.expectMove(c.m2, mt.DiskHung, time.Minute)
		c.m1.AwaitStatus("up is ready", "3 of 3 up")
		insist(c.World, "the choice of m1", func() error { return c.m1.Choose(c.site) })
		c.expectMove(c.m1, mt.Ordered, 5*time.Second)
		c.expectHolders("m1", "m2", "m1")
	})
}

// TestHungDiskAwaitsFailoverDelay stalls the live copy's disk for less than that setting, and then for longer.
func TestHungDiskAwaitsFailoverDelay(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes", "m1", "m2", "m3")
		c := &notesCluster{World: w, t: t, site: site, m1: w.NewMachine(site), m2: w.NewMachine(site), m3: w.NewMachine(site)}
		for _, m := range w.Machines {
			m.File.Table(site).Settings = `failover-delay = "4m"`
		}
		w.StartAll()
		c.visitor = w.NewVisitor()
		c.visitor.Await(site, "m1", time.Minute)

		c.m1.StallDisk(3 * time.Minute) // as the leader
		time.Sleep(4 * time.Minute)
		c.expectHolders("m1")

		c.m1.StallDisk(forGood) // as a follower
		time.Sleep(3*time.Minute + 30*time.Second)
		c.expectHolders("m1")
		c.expectMove(c.m2, mt.DiskHung, time.Minute)
	})
}

// TestHungDiskWithoutSubstitute checks that a machine goes on serving a site that no other may serve.
func TestHungDiskWithoutSubstitute(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes", "m1")
		w.StartCluster(3, site)
		w.Machines[0].StallDisk(forGood)
		time.Sleep(time.Minute)
		expectNoEffect(t, w, site, time.Minute)
	})
}
