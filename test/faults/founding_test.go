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

const calledByCluster = "a running cluster has a member at m1:7660"

// reinstallFounder forms a cluster, and leaves its first machine stopped, with an empty directory.
func reinstallFounder(w *mt.World, machines int) (*mt.Machine, *mt.Site) {
	site := w.NewSite(upprocess.MainSite)
	w.StartCluster(machines, site, w.NewSite("wiki"))
	founder := w.Machines[0]
	founder.Kill()
	founder.ClearMemory()
	founder.Dir = founder.NewDir()
	time.Sleep(2 * time.Minute) // all retries reach their longest delay
	return founder, site
}

// expectRefusals repeats a start as a supervisor does, at different phases of the other machines' retries. The referee
// would notice a LeaseSet of a second cluster.
func expectRefusals(t *testing.T, founder *mt.Machine) {
	t.Helper()
	for i := range 10 {
		expectError(t, fmt.Sprint("start ", i), founder.Start(), calledByCluster)
		time.Sleep(time.Duration(i) * 300 * time.Millisecond)
	}
}

func TestReinstalledFounderMustJoin(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		founder, site := reinstallFounder(w, 3)
		expectRefusals(t, founder)

		// These are the steps of the message. The directory stays the same.
		awaitRemoval(w, founder)
		testkit.Check(t, founder.JoinWith(founder.Dir))
		w.AwaitVoters(w.Machines...)
		awaitNewVisitor(w, site, "m1")
	})
}

func TestReinstalledFounderHearsAMinority(t *testing.T) {
	for machines := 2; machines <= 3; machines++ {
		t.Run(fmt.Sprint("one of ", machines), func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				founder, _ := reinstallFounder(w, machines)
				for _, m := range w.Machines[2:] {
					m.Kill()
				}
				time.Sleep(time.Minute)
				expectRefusals(t, founder)
			})
		})
	}
}

const otherClusterLog = "another cluster is calling"

// TestFounderWarnsOfLaterCalls lets the founder return first from a power cut. It has a site of its own, since the
// referee accepts no second publisher.
func TestFounderWarnsOfLaterCalls(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		founder, _ := reinstallFounder(w, 3)
		others := w.Machines[1:]
		for _, m := range others {
			m.Kill()
		}
		founder.File.Tables = nil
		founder.File.Add(w.NewSite("other"))
		testkit.Check(t, founder.Start())
		founder.AwaitStatus("up is ready")

		for _, m := range others {
			testkit.Check(t, m.Start())
		}
		time.Sleep(5 * time.Minute)
		founder.AwaitStatus("up is ready", "[!] other-cluster")
		if n := strings.Count(w.Warnings(), otherClusterLog); n != 1 {
			t.Errorf("the log has %d warnings of the other cluster, want 1", n)
		}

		testkit.Check(t, founder.Restart())
		founder.AwaitStatus("up is ready", "[!] other-cluster")

		for _, m := range others {
			m.Kill()
		}
		w.Await("the warning to end", 2*time.Minute, func() bool { return !strings.Contains(founder.Status(), "other-cluster") })
	})
}

func TestOwnClusterIsNoOtherCluster(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.StartCluster(3, w.NewSite("web"))
		for _, m := range w.Machines {
			m.Kill()
			m.AgeCertificates(13 * month)
			testkit.Check(t, m.Start())
			m.AwaitStatus("up is ready", "3 of 3 up")
		}

		founder := w.Machines[0]
		awaitRemoval(w, founder)
		time.Sleep(time.Minute)
		founder.Kill()
		insist(w, "m1 to join again", founder.Join)
		w.AwaitVoters(w.Machines...)
		time.Sleep(5 * time.Minute)

		if warnings := w.Warnings(); strings.Contains(warnings, otherClusterLog) {
			t.Errorf("a machine took its own cluster for another:\n%s", warnings)
		}
	})
}
