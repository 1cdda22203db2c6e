package faults

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/cluster/clusterpb"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/watch"
	"github.com/onelease/onelease/internal/cluster/pki"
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
			runCluster(t, 3, 3, 0, func(t *testing.T, c *testCluster) {
				w := &faultyCluster{testCluster: c, sharing: seed%2 == 1, removed: map[string]bool{}, full: map[string]func(){}}
				if seed%3 == 2 {
					w.referee = w.newReferee()
				}
				for _, name := range backends {
					w.addBackend(name)
				}
				w.backup = w.takeBackup()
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
				w.awaitRenewed("f1:2 f2:2 f3:1")
			})
		})
	}
}

// A faultyCluster is the cluster of one seed.
type faultyCluster struct {
	*testCluster
	sharing bool              // the backends have SAM addresses
	backup  []byte            // taken before the first fault
	removed map[string]bool   // nodes whose removal was requested; repair joins them again
	full    map[string]func() // frees the disk of a balancer
	referee *referee          // set if one backend serves at a time
}

func (w *faultyCluster) addBackend(name string) {
	if w.referee != nil {
		w.addExclusiveBackend(w.referee, name, w.sharing, backends...)
		return
	}
	if w.sharing {
		w.addSharingBackend(name, 1, false)
		return
	}
	w.AddBackend(name, nil)
	w.awaitReady(name)
}

// injectFault applies one random fault, and returns its description.
func (w *faultyCluster) injectFault(random *rand.Rand) string {
	a, b := machines[random.IntN(9)], machines[random.IntN(9)]
	if s := w.Status(); random.IntN(3) == 0 {
		a = cmp.Or([]string{s.GetLeaderName(), s.GetOwner()}[random.IntN(2)], a)
	}
	switch random.IntN(14) {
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
	case 5, 6:
		return w.failMachine(a[1:], random.IntN(2) == 0)
	case 7:
		owner := w.Status().GetOwner()
		if !w.Runs(owner) {
			return "none"
		}
		if name := backends[int(b[1]-'1')]; w.referee != nil && w.Leader() != nil && name != owner {
			return fmt.Sprint("choose ", name, ": ", w.choose(name))
		}
		w.Backends[owner].HandOver()
		return "hand-over by " + owner
	case 8:
		if slices.Contains(balancers, a) || w.Leader() == nil {
			return "none"
		}
		w.removed[a] = true
		return fmt.Sprint("remove ", a, ": ", w.remove(a))
	case 9:
		if w.Leader() == nil {
			return "none"
		}
		return fmt.Sprint("restore: ", w.restore(w.backup))
	case 10:
		// The other nodes have fixed lists of balancers, so the first two keep their addresses.
		port := 7660 + random.IntN(3)
		w.Move("b3", port)
		return fmt.Sprint("move b3 to port ", port)
	case 11:
		w.joinConcurrently(random)
		return "concurrent joins"
	case 12:
		name := "b" + a[1:]
		w.full[name] = fillDisk(w.Cluster, name)
		return "full disk of " + name
	}
	name, offset := balancers[random.IntN(3)], time.Duration(random.IntN(1200)-600)*time.Second
	if w.Leader() == nil || w.Node(name).Store().Leader().Self {
		return "none"
	}
	w.SetClock(name, offset)
	_ = w.change(clusterpb.ChangeRequest_KIND_TRANSFER, name) // the balancer may be dead
	return fmt.Sprint("clock of ", name, " ", offset)
}

// joinConcurrently lets several operators join at the same moment. The other faults may make that
// fail, but not for an invalid token or signature.
func (w *faultyCluster) joinConcurrently(random *rand.Rand) {
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
	defer cancel()
	var joins sync.WaitGroup
	for range 4 {
		name := fmt.Sprint("operator-", random.Uint32())
		joins.Go(func() {
			if _, err := w.Join(ctx, pki.Operator, name); err != nil && strings.Contains(err.Error(), "signature") {
				w.t.Errorf("join: %v", err)
			}
		})
	}
	joins.Wait()
}

// failMachine kills the balancer, frontend and backend with the given number together, or hangs them.
func (w *faultyCluster) failMachine(number string, kill bool) string {
	for _, role := range []string{"b", "f", "w"} {
		if kill {
			w.Kill(role + number)
		} else {
			w.LAN.Hang(role + number)
		}
	}
	return fmt.Sprint("machine ", number, " fails, killed: ", kill)
}

// remove removes a frontend or backend from the cluster. The node keeps running.
func (w *faultyCluster) remove(name string) error {
	if slices.Contains(frontends, name) {
		return w.change(clusterpb.ChangeRequest_KIND_REMOVE_FRONTEND, name)
	}
	return w.change(clusterpb.ChangeRequest_KIND_REMOVE_BACKEND, name)
}

// rejoin replaces a removed node with a new one of the same name.
func (w *faultyCluster) rejoin(name string) {
	_ = w.remove(name) // the first request may have failed, or not
	w.Kill(name)
	if slices.Contains(frontends, name) {
		ct.Check(os.RemoveAll(w.Dir(pki.Frontend, name)))
		w.AddFrontend(name, ct.OnRouter(w.routers[name]))
		return
	}
	ct.Check(os.RemoveAll(w.Dir(pki.Backend, name)))
	w.Dir(pki.Backend, name)
	w.Revive(name)
}

func (w *faultyCluster) repair() {
	w.Log.Warn("REPAIR")
	w.LAN.Heal()
	for _, free := range w.full {
		free()
	}
	clear(w.full)
	for _, name := range machines {
		w.Revive(name)
	}
	if len(w.removed) == 0 {
		return
	}
	time.Sleep(30 * time.Second) // joining needs a stable leader
	for _, name := range slices.Sorted(maps.Keys(w.removed)) {
		w.rejoin(name)
	}
	clear(w.removed)
}

// canServe reports whether a quorum of balancers, a frontend and a backend can all reach each
// other.
func (w *faultyCluster) canServe() bool {
	for i := range 27 {
		group, connected := []string{balancers[i%3], balancers[(i+1)%3], frontends[i/3%3], backends[i/9]}, true
		for _, a := range group {
			for _, b := range group {
				connected = connected && w.Runs(a) && !w.removed[a] && w.full[a] == nil && w.LAN.Connected(a, b)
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
func (w *faultyCluster) awaitRecovery() {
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
