package faults

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/watch"
	ct "github.com/onelease/onelease/internal/testkit/clustertest"
	"github.com/onelease/onelease/raftstate"
)

var machineNames = []string{"b1", "b2", "b3"}

// nodesOf returns the balancer, the frontend and the backend of a machine.
func nodesOf(machine string) []string { return []string{machine, machine + ".f", machine + ".w"} }

func machineOf(node string) string {
	machine, _, _ := strings.Cut(node, ".")
	return machine
}

// runMachines runs test on three machines that each have all roles, as with "onelease up --cluster".
// They are roundTrip apart, and lose 1 % of their segments. The first is the leader and the owner.
func runMachines(t *testing.T, roundTrip time.Duration, test func(*testing.T, *testCluster)) {
	if testing.Short() {
		t.Skip("simulates a cluster for minutes")
	}
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		w := &testCluster{t: t, network: ct.NewNetwork(t), routers: map[string]*ct.Router{}}
		w.visitors = w.network.NewHosting()
		w.Cluster = ct.New(t, len(machineNames), func(a, b string) time.Duration {
			if machineOf(a) == machineOf(b) {
				return 0
			}
			return roundTrip
		})
		for _, m := range machineNames {
			w.addFrontend(m + ".f")
		}
		for _, m := range machineNames {
			w.AddBackend(m+".w", nil)
			w.awaitReady(m + ".w")
		}
		w.LAN.SetLoss(0.01)
		test(t, w)
		w.checkRecords()
	})
}

// timePage returns how long a page takes, from any backend.
func (w *testCluster) timePage(v *onelease.Hosted) time.Duration {
	w.t.Helper()
	start := time.Now()
	if _, err := ct.Get(v.Host(), w.Keys.Destination, time.Minute); err != nil {
		w.t.Fatalf("no page: %v", err)
	}
	return time.Since(start)
}

// expectStable fetches pages for the given time, in which neither the leader nor the owner may
// change. It calls between after each page.
func (w *testCluster) expectStable(duration time.Duration, between func()) {
	w.t.Helper()
	v, store := w.newVisitor(), w.Leader().Store()
	term, owners := store.Term(), w.ownerCount()
	for start := time.Now(); time.Since(start) < duration; between() {
		w.timePage(v)
	}
	if store.Term() != term || w.ownerCount() != owners {
		w.t.Errorf("after %v: term %d and owner %d, want still %d and %d", duration, store.Term(), w.ownerCount(), term, owners)
	}
}

var roundTrips = []time.Duration{0, 200 * time.Millisecond, 400 * time.Millisecond}

// TestNoElectionsAtAnyDistance also stalls machines for up to a second, as a lack of CPU does. It then
// loses a follower, after which the leader depends on one machine.
func TestNoElectionsAtAnyDistance(t *testing.T) {
	for _, roundTrip := range roundTrips {
		t.Run(roundTrip.String(), func(t *testing.T) {
			runMachines(t, roundTrip, func(t *testing.T, w *testCluster) {
				if term := w.Leader().Store().Term(); term != 2 {
					t.Errorf("term after the joins = %d, want 2, which is that of the first election", term)
				}
				w.expectStable(2*time.Minute, func() {
					for _, node := range nodesOf(machineNames[rand.IntN(len(machineNames))]) {
						w.LAN.Hang(node)
					}
					time.Sleep(500 * time.Millisecond) // stalled data follows within another 500 ms
					w.LAN.Heal()
					time.Sleep(3 * time.Second)
				})
				for _, node := range nodesOf("b3") {
					w.Kill(node)
				}
				w.expectStable(3*time.Minute, func() { time.Sleep(10 * time.Second) })
			})
		})
	}
}

// TestLeadingMachineIsLost loses the machine that is both the leader and the owner. It logs the
// figures of docs/performance.md.
func TestLeadingMachineIsLost(t *testing.T) {
	for _, roundTrip := range roundTrips {
		for _, fault := range []string{"killed", "hangs"} {
			t.Run(fmt.Sprint(roundTrip, " ", fault), func(t *testing.T) {
				runMachines(t, roundTrip, func(t *testing.T, w *testCluster) {
					v := w.newVisitor()
					w.timePage(v)
					time.Sleep(10*time.Second + rand.N(time.Second))
					for _, node := range nodesOf("b1") {
						if fault == "killed" {
							w.Kill(node)
						} else {
							w.LAN.Hang(node)
						}
					}
					start, page := time.Now(), make(chan error, 1)
					var pageAfter time.Duration
					go func() {
						_, err := ct.Get(v.Host(), w.Keys.Destination, time.Minute)
						pageAfter = time.Since(start)
						page <- err
					}()
					ct.Await(t, "a leader", func() bool { return w.Leader() != nil && w.Leader().Name() != "b1" })
					leaderAfter := time.Since(start)
					ct.Await(t, "an owner", func() bool { return w.ownerCount() > 1 })
					ownerAfter := time.Since(start)
					if err := <-page; err != nil {
						t.Fatalf("the page that was requested at the loss: %v", err)
					}
					t.Logf("leader after %v, owner after %v, page after %v", leaderAfter, ownerAfter, pageAfter)
					if w.ownerCount() != 2 {
						t.Errorf("%d owners so far, want 2", w.ownerCount())
					}
				})
			})
		}
	}
}

// clusterCheck returns one of the checks that a balancer makes of its cluster.
func clusterCheck(c *ct.Cluster, balancer, name string) admin.Check {
	var snap admin.Snapshot
	watch.AddCluster(&snap, c.Node(balancer).Nodes(), time.Now())
	for _, check := range snap.Checks {
		if check.Name == name {
			return check
		}
	}
	return admin.Check{}
}

// awaitClusterCheck waits until a check has the given result and text on each of the balancers.
func awaitClusterCheck(t *testing.T, c *ct.Cluster, name string, ok bool, text string, balancers ...string) {
	t.Helper()
	var check admin.Check
	defer func() {
		if t.Failed() {
			t.Logf("last check: %+v", check)
		}
	}()
	for _, balancer := range balancers {
		ct.Await(t, fmt.Sprintf("the check %s on %s to say %q", name, balancer, text), func() bool {
			check = clusterCheck(c, balancer, name)
			return check.OK == ok && strings.Contains(check.Text, text)
		})
	}
}

func awaitPresetCheck(t *testing.T, c *ct.Cluster, ok bool, text string) {
	t.Helper()
	awaitClusterCheck(t, c, "preset", ok, text, machineNames...)
}

// TestPresetChangesNodeByNode moves from the default of release 98301160 to today's. The machines
// are 200 ms apart at first, which the short preset does not survive.
func TestPresetChangesNodeByNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		var roundTrip atomic.Int64
		c := ct.NewWithPreset(t, 3, raftstate.LAN(), func(_, _ string) time.Duration { return time.Duration(roundTrip.Load()) })
		reconnect := func(distance time.Duration) {
			roundTrip.Store(int64(distance))
			for _, name := range machineNames {
				c.Kill(name)
			}
			for _, name := range machineNames {
				c.Revive(name)
			}
		}
		awaitPresetCheck(t, c, true, "lan")
		reconnect(200 * time.Millisecond)
		awaitPresetCheck(t, c, false, "--preset lan is too short for the round trip of 200 ms")

		reconnect(2 * time.Millisecond)
		for i, name := range machineNames {
			c.SetPreset(name, raftstate.Preset{})
			c.Kill(name)
			c.Revive(name)
			if i < len(machineNames)-1 {
				awaitPresetCheck(t, c, false, "; wan on "+strings.Join(machineNames[:i+1], ", ")+")")
			}
			ct.Await(t, "a leader", func() bool { return c.Leader() != nil })
			if leader := c.Leader(); leader.Name() != name { // the followers with the short timing must keep it
				ct.Check(leader.Store().Transfer(t.Context(), name))
			}
			time.Sleep(5 * time.Second)
			var changes []<-chan struct{}
			for _, n := range c.Nodes() {
				changes = append(changes, n.Store().LeaderChanged())
			}
			time.Sleep(time.Minute)
			for _, changed := range changes {
				select {
				case <-changed:
					t.Fatalf("a balancer lost its leader while %d had the new preset", i+1)
				default:
				}
			}
		}
		awaitPresetCheck(t, c, true, "wan")
	})
}
