package faults

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// The tests in this file follow the table of moves in docs/applications.md.

// reactionTime is how long a test waits for late reactions to a fault.
const reactionTime = 20 * time.Second

// A notesCluster serves one site, one machine at a time. At first m1 leads and has the live copy.
type notesCluster struct {
	*mt.World
	t          *testing.T
	site       *mt.Site
	m1, m2, m3 *mt.Machine
	visitor    *mt.Visitor
}

// startNotes starts a notesCluster whose proxy has a target with the given scheme.
func startNotes(t *testing.T, w *mt.World, scheme string) *notesCluster {
	site := w.NewSite("notes", "m1", "m2", "m3")
	c := &notesCluster{World: w, t: t, site: site, m1: w.NewMachine(site), m2: w.NewMachine(site), m3: w.NewMachine(site)}
	for _, m := range w.Machines {
		m.File.Table(site).Scheme = scheme
	}
	w.StartAll()
	c.visitor = w.NewVisitor()
	c.visitor.Await(site, "m1", time.Minute)
	return c
}

// runNotes runs test on a notesCluster, while its visitor browses.
func runNotes(t *testing.T, scheme string, test func(*notesCluster)) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := startNotes(t, w, scheme)
		defer c.visitor.Browse(c.site, 3*time.Second)()
		test(c)
	})
}

// expectMove waits for the next move, and for a page from the successor.
func (c *notesCluster) expectMove(to *mt.Machine, reason mt.Reason, limit time.Duration) {
	c.t.Helper()
	took := c.Await(to.Name+" to be chosen", limit, func() bool { return c.Holder(c.site) == to })
	if moves := c.Moves(c.site); moves[len(moves)-1].Reason != reason {
		c.t.Errorf("moves = %+v, want the last for the reason %q", moves, reason)
	}
	c.t.Logf("%s was chosen after %v, and served a page after %v", to.Name, took, took+c.visitor.Await(c.site, to.Name, time.Minute))
}

// expectHolders checks which machines have had the live copy, and that the last of them serves.
func (c *notesCluster) expectHolders(want ...string) {
	c.t.Helper()
	got := []string{"m1"}
	for _, move := range c.Moves(c.site) {
		got = append(got, move.To)
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("holders of the live copy = %v, want %v", got, want)
	}
	awaitNewVisitor(c.World, c.site, want[len(want)-1])
}

// TestLiveCopyLeavesDeadMachine also checks that it does not move back. It is the quick test of whole
// machines.
func TestLiveCopyLeavesDeadMachine(t *testing.T) {
	switches.SkipUnlessLong(t)
	mt.Run(t, 1, func(t *testing.T, w *mt.World) {
		c := startNotes(t, w, "http")
		c.m1.Kill()
		c.expectMove(c.m2, mt.Dead, 25*time.Second)

		testkit.Check(t, c.m1.Start())
		c.m1.AwaitStatus("up is ready", "m2 serves alone")
		time.Sleep(30 * time.Second)
		c.expectHolders("m1", "m2")
	})
}

// TestLiveCopyLeavesMinority cuts off the chosen machine, whose edge still carries visitors. Only its
// permit stops it.
func TestLiveCopyLeavesMinority(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		c.LAN.Hang("m1")
		c.expectMove(c.m2, mt.CutOff, 25*time.Second)
		c.m1.AwaitStatus("up is not ready")

		c.LAN.Heal()
		time.Sleep(40 * time.Second)
		c.expectHolders("m1", "m2")
	})
}

// TestLiveCopyStaysWithoutEdge checks that the other machines' routers carry its visitors.
func TestLiveCopyStaysWithoutEdge(t *testing.T) {
	for name, d := range map[string]disturbance{"paused": pausedEdge, "killed": killedEdge, "uplink": lostUplink} {
		t.Run(name, func(t *testing.T) {
			runNotes(t, "http", func(c *notesCluster) {
				d(c.World, c.m1, true)
				time.Sleep(90 * time.Second)
				c.expectHolders("m1")
			})
		})
	}
}

// TestLiveCopyStaysWithBusyApplication occupies the only worker without a pause.
func TestLiveCopyStaysWithBusyApplication(t *testing.T) {
	for _, scheme := range []string{"http", "tcp"} {
		t.Run(scheme, func(t *testing.T) {
			runNotes(t, scheme, func(c *notesCluster) {
				defer c.NewVisitor().Browse(c.site, time.Second)()
				disturb(c.World, application(mt.Slow), 150*time.Second, c.m1)
				time.Sleep(reactionTime)
				c.expectHolders("m1")
			})
		})
	}
}

// TestLiveCopyLeavesFailedApplication checks that a maintenance does not move it, and that it passes
// over a successor with the same failure.
func TestLiveCopyLeavesFailedApplication(t *testing.T) {
	for scheme, condition := range map[string]mt.Condition{"http": mt.Failing, "tcp": mt.Down} {
		t.Run(scheme, func(t *testing.T) {
			runNotes(t, scheme, func(c *notesCluster) {
				disturb(c.World, application(condition), 45*time.Second, c.m1)
				time.Sleep(reactionTime)
				c.expectHolders("m1")

				c.m1.Application(c.site).Set(condition)
				c.m2.Application(c.site).Set(condition)
				c.expectMove(c.m3, mt.ApplicationFailed, 2*time.Minute) // it may count as busy at first
				c.expectHolders("m1", "m3")
			})
		})
	}
}

// TestLiveCopyStaysInSharedFault gives all machines the same fault.
func TestLiveCopyStaysInSharedFault(t *testing.T) {
	for name, d := range map[string]disturbance{
		"edges": pausedEdge, "uplinks": lostUplink, "LAN": lostLAN, "power": killedProcess, "database": application(mt.Failing),
	} {
		t.Run(name, func(t *testing.T) {
			runNotes(t, "http", func(c *notesCluster) {
				disturb(c.World, d, 80*time.Second, c.m3, c.m2, c.m1)
				time.Sleep(reactionTime)
				c.expectHolders("m1")
			})
		})
	}
}

// TestLiveCopyAwaitsRestart restarts each machine in turn, and then leaves the chosen one stopped.
func TestLiveCopyAwaitsRestart(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		for _, m := range c.Machines {
			m.Stop()
			time.Sleep(40 * time.Second)
			testkit.Check(c.t, m.Start())
			m.AwaitStatus("up is ready", "1 more failure")
		}
		c.expectHolders("m1")

		c.m1.Stop()
		c.expectMove(c.m2, mt.NotReturned, 80*time.Second)
	})
}

// TestLiveCopyAwaitsSecondRestart stops the chosen machine again at each stage of its return.
func TestLiveCopyAwaitsSecondRestart(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		for uptime := time.Duration(0); uptime < 600*time.Millisecond; uptime += 40 * time.Millisecond {
			c.m1.Stop()
			time.Sleep(3 * time.Second)
			testkit.Check(c.t, c.m1.Start())
			time.Sleep(uptime)
		}
		c.expectHolders("m1")
	})
}

// TestLiveCopyIgnoresAbortedReturn checks that a start which ends before the machine serves does not
// prolong the wait for it.
func TestLiveCopyIgnoresAbortedReturn(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		c.m1.Stop()
		time.Sleep(40 * time.Second)
		testkit.Check(c.t, c.m1.Start())
		c.m1.Stop()
		c.expectMove(c.m2, mt.NotReturned, 40*time.Second)
	})
}

// TestLiveCopyFollowsCommands also checks that neither an undrain nor an older backup moves it back.
func TestLiveCopyFollowsCommands(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		time.Sleep(10 * time.Second) // a drain needs other routers with tunnels
		backup := c.Backup()
		testkit.Check(c.t, c.m1.Drain())
		c.expectMove(c.m2, mt.Ordered, 5*time.Second)
		testkit.Check(c.t, c.m1.Undrain())
		testkit.Check(c.t, c.m3.Choose(c.site))
		c.expectMove(c.m3, mt.Ordered, 5*time.Second)

		testkit.Check(c.t, c.Restore(backup))
		time.Sleep(30 * time.Second)
		c.expectHolders("m1", "m2", "m3")
	})
}

// TestFormerOwnerKnowsItsRouters checks that a handover does not make the status blame the routers.
func TestFormerOwnerKnowsItsRouters(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		time.Sleep(10 * time.Second)
		chosen := make(chan error, 1)
		go func() { chosen <- c.m2.Choose(c.site) }()
		for range 100 {
			if status := c.m1.Status(); strings.Contains(status, "no router has responded") {
				c.t.Errorf("status of the former owner blames its routers:\n%s", status)
				break
			}
			time.Sleep(50 * time.Millisecond)
		}
		testkit.Check(c.t, <-chosen)
		c.expectMove(c.m2, mt.Ordered, 5*time.Second)
	})
}

// TestListBindsEveryMachine stops the only listed machine, whose file alone has the list.
func TestListBindsEveryMachine(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes", "m1")
		m1, m2, m3 := w.NewMachine(site), w.NewMachine(site), w.NewMachine(site)
		m2.File.Table(site).OneAtATime = nil
		m3.File.Table(site).OneAtATime = nil
		w.StartAll()
		defer w.NewVisitor().Browse(site, 3*time.Second)()

		m1.Stop()
		time.Sleep(80 * time.Second)
		m2.AwaitStatus("no machine owns the Destination; the last was m1")
		testkit.Check(t, m2.Restart())
		testkit.Check(t, m3.Restart())
		time.Sleep(80 * time.Second)
		if page, err := w.NewVisitor().Get(site, mt.PageTimeout); err == nil {
			t.Errorf("%s has served a page, want none while m1 is stopped", page)
		}

		testkit.Check(t, m1.Start())
		m1.AwaitStatus("up is ready")
		w.NewVisitor().Await(site, "m1", recoveryLimit)
	})
}

// TestLiveCopyStaysWithBrokenLink breaks only the link between the leader and the chosen machine. The
// third machine reaches both, and must lead.
func TestLiveCopyStaysWithBrokenLink(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		testkit.Check(c.t, c.m2.Lead())
		time.Sleep(10 * time.Second)
		c.LAN.Block("m1", "m2")
		c.LAN.Block("m2", "m1")
		time.Sleep(time.Minute)
		c.expectHolders("m1")
	})
}

// TestFailoverDelay checks that the setting in one machine's file delays a move.
func TestFailoverDelay(t *testing.T) {
	runNotes(t, "http", func(c *notesCluster) {
		c.m3.File.Table(c.site).Settings = `failover-delay = "2m"`
		testkit.Check(c.t, c.m3.Restart())
		c.m3.AwaitStatus("up is ready")

		c.m1.Application(c.site).Set(mt.Down)
		time.Sleep(115 * time.Second)
		if moves := c.Moves(c.site); len(moves) > 0 {
			c.t.Fatalf("moves before the delay = %+v, want none", moves)
		}
		c.expectMove(c.m2, mt.ApplicationFailed, 20*time.Second)
	})
}
