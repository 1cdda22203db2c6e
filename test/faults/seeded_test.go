package faults

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/watch"
	ct "github.com/onelease/onelease/internal/testkit/clustertest"
)

var (
	balancers = []string{"b1", "b2", "b3"}
	frontends = []string{"f1", "f2", "f3"}
	backends  = []string{"w1", "w2", "w3"}
	machines  = slices.Concat(balancers, frontends, backends)
)

// recoveryLimit allows time for two hand-overs away from a leader that is cut off, and for a
// publication.
const recoveryLimit = 2 * time.Minute

func TestFaults(t *testing.T) { runSeeds(t, 3) }

func TestSoakFaults(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") == "" {
		t.Skip("set ONELEASE_SOAK, or run make soak-faults")
	}
	runSeeds(t, 200)
}

// runSeeds applies rounds of random faults. A seed determines the faults and the latencies, but not
// the order in which goroutines run.
func runSeeds(t *testing.T, seeds uint64) {
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runCluster(t, 3, 3, 3, func(t *testing.T, w *testCluster) {
				random, returningVisitor := rand.New(rand.NewPCG(seed, 0)), w.newVisitor()
				for range 3 {
					for range 1 + random.IntN(4) {
						w.Log.Warn("FAULT " + w.injectFault(random))
						_, _ = ct.Get(returningVisitor.Host(), w.Keys.Destination, time.Duration(random.IntN(4000))*time.Millisecond)
					}
					if w.awaitRecovery(); random.IntN(2) == 0 {
						w.repair()
					}
				}
				w.repair()
				w.awaitRecovery()
				w.awaitPublished("f1:2 f2:2 f3:1")
			})
		})
	}
}

// injectFault applies one random fault, and returns its description.
func (w *testCluster) injectFault(random *rand.Rand) string {
	a, b := machines[random.IntN(9)], machines[random.IntN(9)]
	if s := w.Status(); random.IntN(3) == 0 {
		a = cmp.Or([]string{s.GetLeaderName(), s.GetOwner()}[random.IntN(2)], a)
	}
	switch random.IntN(6) {
	case 0, 1:
		w.Kill(a)
		return "kill " + a
	case 2:
		w.LAN.Hang(a)
		return "hang " + a
	case 3:
		w.LAN.Block(a, b)
		return "block " + a + " to " + b
	case 4:
		group := [][]string{balancers, frontends, backends}[random.IntN(3)]
		for _, other := range group {
			w.LAN.Block(other, a)
		}
		return fmt.Sprint("block ", group, " to ", a)
	}
	name, offset := balancers[random.IntN(3)], time.Duration(random.IntN(1200)-600)*time.Second
	if w.Leader() == nil || w.Node(name).Store().Leader().Self {
		return "none"
	}
	w.SetClock(name, offset)
	_ = w.change(clusterpb.ChangeRequest_KIND_TRANSFER, name) // the balancer may be dead
	return fmt.Sprint("clock of ", name, " ", offset)
}

func (w *testCluster) repair() {
	w.Log.Warn("REPAIR")
	w.LAN.Heal()
	for _, name := range machines {
		w.Revive(name)
	}
}

// canServe reports whether a quorum of balancers, a frontend and a backend can all reach each
// other.
func (w *testCluster) canServe() bool {
	for i := range 27 {
		group, connected := []string{balancers[i%3], balancers[(i+1)%3], frontends[i/3%3], backends[i/9]}, true
		for _, a := range group {
			for _, b := range group {
				connected = connected && w.Runs(a) && w.LAN.Connected(a, b)
			}
		}
		if connected {
			return true
		}
	}
	return false
}

// reachableCheckPasses reports whether the "reachable" check of "onelease status --check" passes.
// The other checks fail as soon as a redundant node is down.
func (w *testCluster) reachableCheckPasses() bool {
	s := w.Status()
	return s.GetLeader() && slices.ContainsFunc(watch.LeaderChecks(s, time.Now()), func(c admin.Check) bool { return c.Name == "reachable" && c.OK })
}

// awaitRecovery waits until a new visitor is served, if that is possible, and until the status
// agrees.
func (w *testCluster) awaitRecovery() {
	w.t.Helper()
	defer w.checkRecords()
	start := time.Now()
	time.Sleep(15 * time.Second)
	for falseReady := 0; ; time.Sleep(5 * time.Second) {
		v, passedBefore := w.newVisitor(), w.reachableCheckPasses()
		_, err := ct.Get(v.Host(), w.Keys.Destination, 15*time.Second)
		v.Close()
		passes := w.reachableCheckPasses()
		if passedBefore && passes && err != nil {
			falseReady++
		}
		switch {
		case falseReady > 1:
			w.t.Fatalf("the reachable check passes, but two visitors were not served: %v", err)
		case err == nil && passes && !strings.Contains(w.publishedLeases(), "dead"):
			return
		case !w.canServe() && !passes: // the last LeaseSet may still serve, but cannot be renewed
			return
		case time.Since(start) > recoveryLimit:
			w.t.Fatalf("no recovery: visitor: %v; check passes: %v; published: %s", err, passes, w.publishedLeases())
		}
	}
}
