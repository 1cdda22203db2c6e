// Package machinetest runs whole "onelease up --cluster" machines on the virtual clock of
// testing/synctest. Each starts from a configuration file, has a simulated i2pd as its edge, and
// proxies to simulated applications. A referee checks the invariants throughout every test.
//
//	machinetest.Run(t, 1, func(t *testing.T, w *machinetest.World) {
//		notes := w.NewSite("notes", "m1", "m2", "m3")
//		w.StartCluster(3, notes)
//		w.Machines[0].Kill()
//		w.NewVisitor().Await(notes, "m2", 30*time.Second)
//	})
//
// DESIGN.md describes the model, and how to extend it. Package clustertest runs separate roles.
package machinetest

import (
	"fmt"
	"hash/crc32"
	"log/slog"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/logtest"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// A World is an I2P network with one cluster in it. Only the test's goroutine may change it.
type World struct {
	// LAN connects the machines. By default they are 30 to 80 ms apart.
	LAN clustertest.LAN
	// Machines are named m1, m2 and so on.
	Machines []*Machine
	Sites    []*Site
	// Dials counts the attempts to connect over the LAN, except connections that are closed unused.
	Dials atomic.Int64

	t              *testing.T
	dir            string
	log            logtest.Buffer
	network        *netsim.Network
	hosting        *assembly.Hosting // runs the visitors
	visitorsRouter *router.Router
	records        records
	secrets        []string   // must not be logged
	cookies        []string   // of Visitor.GetFile
	executions     [][]string // for each request of Visitor.Send, the machines that have executed it
	running        sync.WaitGroup

	// mu guards what the referee reads: the lists above, and the marked fields of their elements.
	mu         sync.Mutex
	violations map[string]bool // by format
}

// A Site is a Destination, with what its operator intends. The machines' files may say otherwise.
type Site struct {
	Name string
	Keys *i2p.Keys
	// OneAtATime and Private are the settings of those names. They must not change once the site runs.
	OneAtATime []string
	Private    blind.Auth
	// ServeWithoutMajority is the setting of that name in the files that the site is added to.
	ServeWithoutMajority bool

	keyFile string

	// Guarded by World.mu.
	live    liveCopy
	history history
}

// Run runs test in a new World. The seed determines the network's peers, the sites' keys and the distances,
// but not the order in which goroutines run. If the test fails, Run prints the log of all machines, and keeps
// it and the network's in files.
func Run(t *testing.T, seed uint64, test func(*testing.T, *World)) {
	var w *World
	defer func() {
		if deadlock := recover(); deadlock != nil {
			logtest.Keep(t, "machines.log", w.log.String())
			w.network.KeepLog(t)
			panic(deadlock)
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // let all timeouts expire
		w = &World{t: t, dir: t.TempDir(), violations: map[string]bool{}}
		w.records.byTag = map[[8]byte][]byte{}
		w.LAN.RoundTrip = func(a, b string) time.Duration {
			return time.Duration(30+crc32.ChecksumIEEE(fmt.Append(nil, min(a, b), max(a, b), seed))%51) * time.Millisecond
		}
		w.network = netsim.New(t, netsim.Config{
			Seed: seed, Routers: 750, Floodfills: 90, Reliable: true, Stored: w.records.addStore, Sealed: w.records.addPacket,
		})
		w.startHosting()

		defer w.close()
		defer w.startReferee()()
		test(t, w)
	})
}

func (w *World) close() {
	w.checkLog()
	if w.t.Failed() {
		w.t.Logf("log:\n%s", &w.log)
		for _, m := range w.Machines {
			w.t.Logf("status of %s:\n%s", m.Name, m.Status())
		}
		w.explainLeaseSets()
		logtest.Keep(w.t, "machines.log", w.log.String())
	}

	w.LAN.Heal()
	for _, m := range w.Machines {
		m.close()
	}
	w.hosting.Close()
	w.running.Wait()
}

// NewSite returns a site with new keys. If machines are listed, one of them serves it at a time.
// The name upprocess.MainSite makes it the site without a [[site]] table.
func (w *World) NewSite(name string, oneAtATime ...string) *Site {
	return w.NewSiteWithKeys(name, w.network.NewKeys(), oneAtATime...)
}

// NewSiteWithKeys is like NewSite, with existing keys.
func (w *World) NewSiteWithKeys(name string, keys *i2p.Keys, oneAtATime ...string) *Site {
	s := &Site{Name: name, Keys: keys, OneAtATime: oneAtATime, keyFile: filepath.Join(w.t.TempDir(), "site.dat")}
	s.live.reasons = map[*Machine]datedReason{}
	s.history.byDate = map[int64]netsim.Store{}
	testkit.Check(w.t, i2p.WriteKeyFile(s.keyFile, s.Keys, i2p.KeyBinary))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.Sites = append(w.Sites, s)
	return s
}

// Address returns the address that visitors use.
func (s *Site) Address() string { return privacy.Address(s.Keys.Destination, s.Private) }

// StartCluster adds that many machines with the same file, and calls StartAll.
func (w *World) StartCluster(machines int, sites ...*Site) {
	w.t.Helper()
	for range machines {
		w.NewMachine(sites...)
	}
	w.StartAll()
}

// StartAll starts the first machine, joins the others, and waits until all are ready. The first is
// then the leader, and the owner of its sites.
func (w *World) StartAll() {
	w.t.Helper()
	testkit.Check(w.t, w.Machines[0].Start())
	w.Machines[0].AwaitStatus("up is ready")
	w.join(w.Machines[1:])
}

// Grow adds machines like the first to a running cluster until it has that many, and waits until all are ready.
func (w *World) Grow(machines int, sites ...*Site) {
	w.t.Helper()
	running := len(w.Machines)
	for range machines - running {
		w.NewMachine(sites...).File.FollowRevisions = w.Machines[0].File.FollowRevisions
	}
	w.join(w.Machines[running:])
}

func (w *World) join(machines []*Machine) {
	w.t.Helper()
	for _, m := range machines {
		testkit.Check(w.t, m.Join())
	}

	for _, m := range w.Machines {
		m.AwaitStatus("up is ready", fmt.Sprintf("%d of %[1]d up", len(w.Machines)))
	}
	if len(w.Machines) >= 3 {
		w.AwaitVoters(w.Machines...)
		w.Machines[0].AwaitStatus("more failure") // several routers have tunnels
	}
}

// maxVoters is the most machines that vote.
const maxVoters = 7

// AwaitVoters waits until each of the machines knows that they all vote, or as many as may. The leader counts
// a new voter before that has learned of it.
func (w *World) AwaitVoters(machines ...*Machine) {
	w.t.Helper()
	for _, m := range machines {
		w.Await(m.Name+" to know all voters", time.Minute, func() bool { return len(m.Voters()) == min(len(machines), maxVoters) })
	}
}

// without returns the leases that are not among others.
func without(leases, others []i2p.Lease) []i2p.Lease {
	return slices.DeleteFunc(slices.Clone(leases), func(l i2p.Lease) bool { return slices.ContainsFunc(others, l.SameTunnel) })
}

// Leader returns the machine that leads and reaches a majority, or nil.
func (w *World) Leader() *Machine {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.leaderLocked()
}

func (w *World) leaderLocked() *Machine {
	for _, m := range w.Machines {
		if node := m.Node(); node != nil && node.Store().Leader().Self && w.reachesMajorityLocked(m) {
			return m
		}
	}
	return nil
}

func (w *World) reachesMajorityLocked(m *Machine) bool {
	if len(m.Voters()) == 1 { // a leader is among the voters
		return true
	}
	var members, reached int
	for _, other := range w.Machines {
		if !other.removedAt.IsZero() || !other.hasRun {
			continue
		}
		members++
		if other.Runs() && w.LAN.Connected(m.Name, other.Name) {
			reached++
		}
	}
	return 2*reached > members
}

// Owner returns the first machine that regards itself as the owner of a site, or nil.
func (w *World) Owner(s *Site) *Machine {
	for _, m := range w.Machines {
		if b := m.Backend(s); b != nil && !b.OwnStatus().StandsBy {
			return m
		}
	}
	return nil
}

// Sessions returns the number of encrypted sessions that the Owner has.
func (w *World) Sessions(s *Site) int {
	if m := w.Owner(s); m != nil {
		return m.Backend(s).OwnStatus().Usage.Sessions
	}
	return 0
}

// Lookup returns the LeaseSet of a public site in the netDB, or nil.
func (w *World) Lookup(s *Site) *i2p.LeaseSet2 { return w.network.Lookup(s.Keys.Destination.Hash()) }

// DeadLeases returns how many leases of a public site in the netDB belong to no running router.
func (w *World) DeadLeases(s *Site) int {
	ls := w.Lookup(s)
	if ls == nil {
		return 0
	}
	dead := ls.Leases
	for _, m := range w.Machines {
		dead = without(dead, m.leases(s))
	}
	return len(dead)
}

// Await polls until done returns true, and returns how long that took. It fails the test at the limit.
func (w *World) Await(what string, limit time.Duration, done func() bool) time.Duration {
	w.t.Helper()
	start := time.Now()
	for ; !done(); time.Sleep(250 * time.Millisecond) {
		if time.Since(start) > limit {
			w.t.Fatalf("waited %v for %s", limit, what)
		}
	}
	return time.Since(start)
}

// Warnings returns the warnings and errors that the machines have logged.
func (w *World) Warnings() string {
	return strings.Join(warningLine.FindAllString(w.log.String(), -1), "\n")
}

var warningLine = regexp.MustCompile(`level=(WARN|ERROR) .*`)

// Logf adds a line to the machines' log.
func (w *World) Logf(format string, args ...any) {
	slog.New(slog.NewTextHandler(&w.log, nil)).Info("TEST: " + fmt.Sprintf(format, args...))
}

// Holds reports whether a lease of a site leads to the machine's router.
func (m *Machine) Holds(s *Site, lease i2p.Lease) bool {
	return slices.ContainsFunc(m.leases(s), lease.SameTunnel)
}
