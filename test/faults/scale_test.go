package faults

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// requireScale skips a test that takes minutes, unless "make test-scale" runs it. It returns the number of
// machines, which that sets to 100.
func requireScale(t *testing.T) int {
	machines, err := strconv.Atoi(os.Getenv("ONELEASE_SCALE"))
	if err != nil {
		t.Skip("simulates many machines: run make test-scale")
	}
	return machines
}

func TestScaleIdleTraffic(t *testing.T) {
	requireScale(t)
	expectLinearTraffic(t, 30, 5*time.Minute)
}

func TestScaleTenSites(t *testing.T) {
	requireScale(t)
	one, ten := idleLeaderWithSites(t, 1, 5*time.Minute), idleLeaderWithSites(t, 10, 5*time.Minute)
	if ten.payload > 2*maxIdleRate {
		t.Errorf("the idle leader sends %v for one site, and %v for ten; want at most %d B/s", one, ten, 2*maxIdleRate)
	}
}

func TestScaleHundredMachines(t *testing.T) { operateLargeCluster(t, requireScale(t)) }

// TestLargeCluster has more machines than votes.
func TestLargeCluster(t *testing.T) { operateLargeCluster(t, 8) }

// operateLargeCluster invites and joins that many machines, deploys a revision, and loses the leader.
func operateLargeCluster(t *testing.T, machines int) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		d := newDeployer(t, w)
		w.StartAll()
		w.Grow(machines, d.site)
		last := w.Machines[machines-1]
		last.AwaitStatus("3 more failures", "[+] voters: 7")

		t.Logf("%d machines are ready at %s", machines, time.Now().Format(time.TimeOnly))

		// The service stays as it is, since its probation would take five seconds on each machine.
		start := time.Now()
		d.apply(machines-1, d.write(proxiedSite("notes", "http://notes", ""), ""), fmt.Sprintf("(%d of %[1]d)", machines))
		t.Logf("apply took %v", time.Since(start).Round(time.Second))
		d.expectRevision(1)
		w.Machines[1].AwaitStatus("up is ready", "revision 1 is in force")

		v := w.NewVisitor()
		v.Await(d.site, "", time.Minute)
		time.Sleep(copyDelay)
		leader := w.Leader()
		if owner := w.Owner(d.site); leader != w.Machines[0] || owner != leader {
			t.Fatalf("%s leads and %s owns, want m1 to have stayed both", leader.Name, owner.Name)
		}
		if holders := sessionHolders(w, d.site); len(holders) != 2 {
			t.Errorf("%d standbys have copies of the sessions, want 2", len(holders))
		}

		w.LAN.Hang(leader.Name)
		leader.Kill()
		const splitVotes = 20 * time.Second // Raft repeats an election without a winner after up to 4 s
		elected := w.Await("another leader", splitVotes, func() bool { return w.Leader() != nil })
		appointed := elected + w.Await("another owner", 10*time.Second, func() bool { return w.Owner(d.site) != nil })
		w.Await("the new owner to have the session", 5*time.Second, func() bool { return w.Sessions(d.site) == 1 })
		t.Logf("leader after %v, owner after %v, page %v later", elected, appointed, v.Await(d.site, "", time.Minute))
		last.AwaitStatus("up is ready", fmt.Sprintf("machines: %d of %d up", machines-1, machines))

		w.Await("a waiting member to get the lost vote", 2*time.Minute, func() bool {
			voters := w.Leader().Voters()
			return len(voters) == 7 && !slices.Contains(voters, leader.Name)
		})
		last.AwaitStatus("3 more failures")
	})
}

// copyDelay is longer than the second successor waits for its copies.
const copyDelay = 12 * time.Second

// sessionHolders returns the standbys that have copies of sessions.
func sessionHolders(w *mt.World, site *mt.Site) []*mt.Machine {
	return slices.DeleteFunc(slices.Clone(w.Machines), func(m *mt.Machine) bool {
		return !m.Runs() || m.Backend(site).OwnStatus().Copies == 0
	})
}

// TestSessionsSurviveTwoLosses kills the owner together with one of the two standbys that have its sessions,
// and then checks that another has taken that one's place.
func TestSessionsSurviveTwoLosses(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(5, site)
		v := w.NewVisitor()
		v.Await(site, "", time.Minute)
		time.Sleep(copyDelay)
		holders := sessionHolders(w, site)
		if len(holders) != 2 {
			t.Fatalf("%d standbys have copies, want 2", len(holders))
		}

		w.Owner(site).Kill()
		holders[0].Kill()
		w.Await("another owner", 30*time.Second, func() bool { return w.Owner(site) != nil })
		w.Await("the new owner to have the session", 5*time.Second, func() bool { return w.Sessions(site) == 1 })
		w.Await("both standbys to have copies", copyDelay, func() bool { return len(sessionHolders(w, site)) == 2 })
	})
}

// TestSuccessorHasTheNewestSessions kills the leader and owner just after a visitor has arrived, whose session
// only the first successor has.
func TestSuccessorHasTheNewestSessions(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(3, site)
		copies := func(m *mt.Machine) int { return m.Backend(site).OwnStatus().Copies }
		first, second := w.Machines[1], w.Machines[2]
		w.Await("one standby to lag", time.Minute, func() bool {
			w.NewVisitor().Await(site, "", time.Minute)
			return copies(first) != copies(second)
		})
		if copies(first) < copies(second) {
			first = second
		}

		sessions := w.Sessions(site)
		w.Machines[0].Kill()
		w.Await("another owner", 30*time.Second, func() bool { return w.Owner(site) != nil })
		if owner := w.Owner(site); owner != first || w.Sessions(site) != sessions {
			t.Errorf("%s owns %d sessions, want %s with %d", owner.Name, w.Sessions(site), first.Name, sessions)
		}
	})
}

// TestCollidingNameIsRefused joins two machines whose names have the same tag.
func TestCollidingNameIsRefused(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.NewMachine(site).File.Name = "node55"
		w.StartAll()
		second := w.NewMachine(site)
		second.File.Name = "node86"
		expectError(t, "the join", second.Join(), "the name node86 collides with node55")
		_, err := w.Invite("backend", "node86")
		expectError(t, "the invitation of a backend", err, "collides with node55")

		second.File.Name = "node87"
		testkit.Check(t, second.Start()) // with the same token
		second.AwaitStatus("up is ready", "2 of 2 up")
	})
}

// TestThirdMachineIsRemoved removes a dead follower or the leader, and then loses the machine that does not
// lead. The vote returns with a third machine.
func TestThirdMachineIsRemoved(t *testing.T) {
	for _, removed := range []string{"follower", "leader"} {
		t.Run(removed, func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				site := w.NewSite("web")
				w.StartCluster(3, site)
				third := w.Machines[0]
				if removed == "follower" {
					third = w.Machines[2]
					third.Kill()
				}
				awaitRemoval(w, third)
				third.Kill()
				w.Await("one voter", 30*time.Second, func() bool { return w.Leader() != nil && len(w.Leader().Voters()) == 1 })

				first := w.Leader()
				second := w.Machines[slices.IndexFunc(w.Machines, func(m *mt.Machine) bool { return m != first && m != third })]
				second.AwaitStatus("only "+first.Name+" votes", second.Name+" will vote once a third")
				second.Kill()
				testkit.Check(t, first.Restart())
				first.AwaitStatus("up is ready", second.Name+" is down")
				awaitNewVisitor(w, site, first.Name)

				testkit.Check(t, second.Start())
				testkit.Check(t, third.Join())
				w.AwaitVoters(w.Machines...)
			})
		})
	}
}
