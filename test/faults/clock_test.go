package faults

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// clockReaction allows for a router's report, the election's timeout and a takeover.
const clockReaction = 20 * time.Second

// runClockTest runs test with three machines whose leases have spread. The first is the leader and the owner.
func runClockTest(t *testing.T, name string, oneAtATime []string, test func(*webCluster)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		runWorld(t, func(t *testing.T, w *mt.World) {
			c := &webCluster{w, t, w.NewSite(upprocess.MainSite, oneAtATime...)}
			w.StartCluster(3, c.site)
			time.Sleep(time.Minute)
			test(c)
		})
	})
}

// expectOwnerFor checks that a machine is the owner throughout that time.
func (c *webCluster) expectOwnerFor(want *mt.Machine, duration time.Duration) {
	c.t.Helper()
	for start := time.Now(); time.Since(start) < duration; time.Sleep(250 * time.Millisecond) {
		if c.Owner(c.site) != want {
			c.t.Fatalf("%s has lost the ownership after %v, want it to stay for %v", want.Name, time.Since(start), duration)
		}
	}
}

func (c *webCluster) awaitOwner(want *mt.Machine, limit time.Duration) {
	c.t.Helper()
	c.Await(want.Name+" to be the owner", limit, func() bool { return c.Owner(c.site) == want })
}

func (c *webCluster) awaitSuccessorOf(owner *mt.Machine, limit time.Duration) {
	c.t.Helper()
	c.Await("a successor of "+owner.Name, limit, func() bool { return c.Owner(c.site) != nil && c.Owner(c.site) != owner })
}

func TestOwnerWithWrongClockIsReplaced(t *testing.T) {
	for _, offset := range []time.Duration{-3 * time.Minute, time.Hour} {
		runClockTest(t, fmt.Sprint(offset), nil, func(c *webCluster) {
			owner := c.Machines[0]
			owner.SetClock(offset)
			c.awaitSuccessorOf(owner, clockReaction)
			c.Machines[1].AwaitStatus("up is ready", "the clock of m1 is")
			c.expectOwnerFor(c.Owner(c.site), 2*time.Minute)
			c.expectPage(c.NewVisitor())
		})
	}

	runClockTest(t, "its edge is down", nil, func(c *webCluster) {
		owner := c.Machines[0]
		owner.Edge.Kill()
		c.expectOwnerFor(owner, time.Minute)
		owner.SetClock(-3 * time.Minute)
		c.awaitSuccessorOf(owner, clockReaction)
	})

	runClockTest(t, "only its application works", nil, func(c *webCluster) {
		owner := c.Machines[0]
		for _, m := range c.Machines[1:] {
			m.Application(c.site).Set(mt.Down)
		}
		time.Sleep(30 * time.Second)
		owner.SetClock(-3 * time.Minute)
		c.awaitSuccessorOf(owner, clockReaction)
		c.expectOwnerFor(c.Owner(c.site), 2*time.Minute)
		awaitNewVisitor(c.World, c.site, owner.Name)
	})
}

func TestStandbyWithWrongClockIsNotAppointed(t *testing.T) {
	for name, leave := range map[string]func(*mt.Machine){"stop": (*mt.Machine).Stop, "crash": (*mt.Machine).Kill} {
		runClockTest(t, name, nil, func(c *webCluster) {
			standbys := c.successors()
			standbys[0].SetClock(time.Hour)
			time.Sleep(clockReaction)

			leave(c.Machines[0])
			c.awaitSuccessorOf(c.Machines[0], clockReaction)
			c.expectOwnerFor(standbys[1], time.Minute)
			c.expectPage(c.NewVisitor())
		})
	}
}

func TestClocksThatMoveNothing(t *testing.T) {
	const behind = -3 * time.Minute
	for name, offsets := range map[string][3]time.Duration{
		"the others are behind": {0, behind, behind},
		"the others are ahead":  {0, time.Hour, time.Hour},
		"all are wrong":         {behind, behind, behind},
		"seconds":               {-45 * time.Second, 0, 40 * time.Second},
	} {
		for _, list := range [][]string{nil, {"m1", "m2", "m3"}} {
			runClockTest(t, fmt.Sprint(name, list), list, func(c *webCluster) {
				owner := c.Machines[0]
				testkit.Check(c.t, c.Machines[1].Lead())
				for i, m := range c.Machines {
					m.SetClock(offsets[i])
					c.expectOwnerFor(owner, time.Second)
				}
				c.expectOwnerFor(owner, 4*time.Minute)

				if !owner.HasWrongClock() {
					c.expectPage(c.NewVisitor())
				} else if owner.Ready(c.site) {
					c.t.Error("the site is ready although all clocks are wrong")
				}
			})
		}
	}
}

func TestHarmlessClockKeepsTheLiveCopy(t *testing.T) {
	for _, offset := range []time.Duration{-90 * time.Second, 90 * time.Second} {
		runClockTest(t, fmt.Sprint(offset), []string{"m1", "m2", "m3"}, func(c *webCluster) {
			c.Machines[0].SetClock(offset)
			c.expectOwnerFor(c.Machines[0], 4*time.Minute)
			c.expectPage(c.NewVisitor())
		})
	}
}

// TestOnlyRightClockDatesLeaseSets has a leader that was elected with a wrong clock, which most machines share.
func TestOnlyRightClockDatesLeaseSets(t *testing.T) {
	runClockTest(t, "an hour ahead", nil, func(c *webCluster) {
		for _, m := range c.Machines[1:] {
			m.SetClock(time.Hour)
		}
		time.Sleep(2 * time.Minute)
		testkit.Check(c.t, c.Machines[1].Lead())
		c.expectOwnerFor(c.Machines[0], 4*time.Minute)
		c.expectPage(c.NewVisitor())
	})
}

// TestNewLeaderDistrustsAFreshStep makes a machine the leader before its router has noticed that it is rejected.
func TestNewLeaderDistrustsAFreshStep(t *testing.T) {
	for _, offset := range []time.Duration{-time.Hour, 90 * time.Second} {
		runClockTest(t, fmt.Sprint(offset), nil, func(c *webCluster) {
			c.Machines[1].SetClock(offset)
			testkit.Check(c.t, c.Machines[1].Lead())
			c.Machines[2].Kill()
			c.expectOwnerFor(c.Machines[0], time.Minute) // the referee checks the dates
			c.expectPage(c.NewVisitor())
		})
	}
}

// expectNotReadyForClock checks that each machine's status blames the clock of m1.
func (c *webCluster) expectNotReadyForClock() {
	c.t.Helper()
	for _, m := range c.Machines {
		line, _, _ := strings.Cut(m.Status(), "\n")
		if m.Ready(c.site) || !strings.Contains(line, "the clock of m1 is 3m0s behind") {
			c.t.Errorf("the status of %s = %q, want one that is not ready, and names the clock of m1", m.Name, line)
		}
	}
}

func TestWrongClockCountsAsFailedService(t *testing.T) {
	runClockTest(t, "with a successor", []string{"m1", "m2"}, func(c *webCluster) {
		c.Machines[0].SetClock(-3 * time.Minute)
		c.expectOwnerFor(c.Machines[0], 50*time.Second)
		c.expectNotReadyForClock()

		c.awaitOwner(c.Machines[1], 10*time.Second+clockReaction)
		awaitNewVisitor(c.World, c.site, "m2")
	})

	runClockTest(t, "without one", []string{"m1"}, func(c *webCluster) {
		c.Machines[0].SetClock(-3 * time.Minute)
		c.expectOwnerFor(c.Machines[0], 3*time.Minute)
		c.expectNotReadyForClock()

		c.Machines[0].SetClock(0) // the remedy that the status gives
		for _, m := range c.Machines {
			m.AwaitStatus("up is ready")
		}
	})

	runClockTest(t, "corrected in time", []string{"m1", "m2"}, func(c *webCluster) {
		disturb(c.World, lateClock.disturb, 40*time.Second, c.Machines[0])
		c.expectOwnerFor(c.Machines[0], 3*time.Minute)
	})
}
