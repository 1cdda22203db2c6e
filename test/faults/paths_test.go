package faults

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

const (
	// pathWarningLimit is the interval of the probes, and the time for three that fail.
	pathWarningLimit = 100 * time.Second
	pathRepairLimit  = 20 * time.Second
)

// checkLateReboot is "status --wait-reboot" once all earlier LeaseSets have expired.
func checkLateReboot(m *mt.Machine) error {
	return checkReboot(m, time.Now().Add(2*i2p.MaxLeaseSetLife))
}

func warnsOfPaths(m *mt.Machine) bool { return m.Runs() && strings.Contains(m.Status(), "[!] paths") }

// awaitStatusEverywhere waits until the status of all machines has the texts.
func awaitStatusEverywhere(w *mt.World, limit time.Duration, texts ...string) {
	w.Await("each status to have "+strings.Join(texts, " and "), limit, func() bool {
		return !slices.ContainsFunc(w.Machines, func(m *mt.Machine) bool {
			status := m.Status()
			return slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(status, text) })
		})
	})
}

// TestMissingPathIsNamed breaks the path between the followers of a running cluster in several ways.
func TestMissingPathIsNamed(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.StartCluster(3, w.NewSite("web"))
		m1, m3 := w.Machines[0], w.Machines[2]
		awaitStatusEverywhere(w, pathRepairLimit, "1 more failure")

		for _, fault := range []struct {
			name   string
			inject func()
		}{
			{"all packets", func() { w.LAN.Block("m2", "m3") }},
			{"large packets", func() { w.LAN.BlockLarge("m2", "m3") }},
		} {
			w.Logf("the path loses %s", fault.name)
			fault.inject()
			const path = "m2 cannot connect to m3 at "
			awaitStatusEverywhere(w, pathWarningLimit, "up is ready", "[!] paths: "+path+m3.Address(), "no further failure: 3 of 3 voters are up, but "+path)
			expectError(t, "the check before a reboot", checkLateReboot(m1), path)

			w.LAN.Heal()
			awaitStatusEverywhere(w, pathRepairLimit, "1 more failure")
			testkit.Check(t, checkLateReboot(m1))
			if slices.ContainsFunc(w.Machines, warnsOfPaths) {
				t.Errorf("a status still warns after the loss of %s has ended", fault.name)
			}
		}
	})
}

// TestClosedPortIsNamed closes a follower's port as a firewall does, which spares the established connections.
func TestClosedPortIsNamed(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.StartCluster(3, w.NewSite("web"))
		m3 := w.Machines[2]
		awaitStatusEverywhere(w, pathRepairLimit, "1 more failure")

		w.LAN.SetOpen(m3.Address(), false)
		awaitStatusEverywhere(w, pathWarningLimit, "no further failure", "m2 cannot connect to m3")
		w.LAN.SetOpen(m3.Address(), true)
		awaitStatusEverywhere(w, pathRepairLimit, "1 more failure")
	})
}

// TestUncheckedPathPromisesNothing lets a machine join, and later restart, that does not reach the other follower.
func TestUncheckedPathPromisesNothing(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(2, site)
		m1, m3 := w.Machines[0], w.NewMachine(site)
		expectNoPromise := func() {
			w.Await("the warning", pathWarningLimit, func() bool {
				if checkLateReboot(m1) == nil {
					t.Fatalf("a reboot is allowed without a path from m3 to m2:\n%s", m1.Status())
				}
				return warnsOfPaths(m1)
			})
		}

		w.LAN.Block("m3", "m2")
		testkit.Check(t, m3.Join())
		expectNoPromise()

		w.LAN.Heal()
		m1.AwaitStatus("1 more failure")
		m3.Stop()
		m1.AwaitStatus("2 of 3 voters are up")
		w.LAN.Block("m3", "m2")
		testkit.Check(t, m3.Start())
		expectNoPromise()
	})
}

// TestOrdinaryEventsLeavePathsAlone checks the logs, which have every warning however brief it was.
func TestOrdinaryEventsLeavePathsAlone(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.StartCluster(3, w.NewSite("web"))
		m1, m2, m3 := w.Machines[0], w.Machines[1], w.Machines[2]
		awaitStatusEverywhere(w, pathRepairLimit, "1 more failure")

		w.Logf("a slow path, which loses a probe every so often")
		w.LAN.SetDetour(func(a, b string) time.Duration {
			if a != "m1" && b != "m1" && a != b {
				return 1200 * time.Millisecond
			}
			return 0
		})
		for range 4 {
			w.LAN.Block("m2", "m3")
			time.Sleep(20 * time.Second)
			w.LAN.Heal()
			time.Sleep(15 * time.Second)
			if status := m1.Status(); !strings.Contains(status, "1 more failure") {
				t.Fatalf("status after a brief loss, want 1 more failure:\n%s", status)
			}
		}
		w.LAN.SetDetour(func(_, _ string) time.Duration { return 0 })

		w.Logf("a restart, a machine that is down, and then no majority")
		testkit.Check(t, m2.Restart())
		m3.Kill()
		time.Sleep(pathWarningLimit)
		testkit.Check(t, m3.Start())
		awaitStatusEverywhere(w, recoveryLimit, "1 more failure")
		m1.Kill()
		m3.Kill()
		time.Sleep(pathWarningLimit)
		testkit.Check(t, m1.Start())
		testkit.Check(t, m3.Start())
		awaitStatusEverywhere(w, recoveryLimit, "1 more failure")

		if warnings := w.Warnings(); strings.Contains(warnings, "cannot connect to another voter") {
			t.Errorf("warnings, want none of a path:\n%s", warnings)
		}
	})
}

// TestCutOffMachineClaimsNoExpiry cuts the owner off for longer than its last LeaseSet lasts.
func TestCutOffMachineClaimsNoExpiry(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(3, site)
		m1 := w.Machines[0]
		w.LAN.Hang("m1")
		m1.AwaitStatus("the site expires at ", "unless the other machines still have a majority")
		time.Sleep(i2p.MaxLeaseSetLife)
		awaitNewVisitor(w, site, "m2", "m3")

		status := m1.Status()
		beforeOffer, _, offersRecovery := strings.Cut(status, "onelease cluster recover")
		if !offersRecovery || !strings.Contains(beforeOffer, "may only be cut off") {
			t.Errorf("status, want a warning of the cut before the offer to recover:\n%s", status)
		}
		for _, claim := range []string{"site expired", "site has expired", "the LeaseSet has expired"} {
			if text := status + w.Warnings(); strings.Contains(text, claim) {
				t.Errorf("the status or the log says %q:\n%s", claim, text)
			}
		}

		o := rolestatus.AddCluster(new(admin.Snapshot), m1.Node().Nodes(), time.Now())
		if d := o.Destinations[0]; d.State != rolestatus.StateUnknown || d.Unreachable != "" {
			t.Errorf("Destination = %+v, want the state unknown", d)
		}
		if metrics := strings.Join(m1.Metrics(), "\n"); strings.Contains(metrics, "onelease_cluster_destination_up{") {
			t.Errorf("metrics, want none of the Destination's state:\n%s", metrics)
		}
	})
}
