package faults

import (
	"fmt"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/app/process/upprocess"
	"github.com/onelease/onelease/internal/testkit"
	mt "github.com/onelease/onelease/internal/testkit/machinetest"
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
		testkit.Check(t, founder.RenewToken())
		testkit.Check(t, founder.Start())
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
