package faults

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
)

import mt "github.com/onelease/onelease/test/testkit/machinetest"

// TestFirstStartLogsNoWarning forms a cluster, and then kills its leader, which the others must report.
func TestFirstStartLogsNoWarning(t *testing.T) {
	switches.SkipUnlessLong(t)
	for seed := range uint64(3) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			mt.Run(t, seed, func(t *testing.T, w *mt.World) {
				w.StartCluster(3, w.NewSite("web"), w.NewSite("notes", "m1"))
				time.Sleep(time.Minute)
				if warnings := w.Warnings(); warnings != "" {
					t.Fatalf("a healthy start has logged:\n%s", warnings)
				}
				for _, m := range w.Machines {
					m.AwaitStatus("1 more failure: 3 of 3 voters are up; site notes depends on m1; wait ")
				}

				w.Machines[0].Kill()
				time.Sleep(30 * time.Second)
				for _, want := range []string{"on=m2", "on=m3", "component=raft"} {
					if !strings.Contains(w.Warnings(), want) {
						t.Errorf("no warning with %s after the loss of m1", want)
					}
				}
			})
		})
	}
}
