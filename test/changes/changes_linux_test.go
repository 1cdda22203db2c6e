package changes

import (
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/sample"
)

var (
	program    = flag.String("program", "", "absolute `path` of the onelease to test, instead of this tree's")
	firstSeed  = flag.Uint64("first", 0, "first seed of TestSoakChanges (default ONELEASE_SEED, or a random one)")
	seeds      = flag.Uint64("seeds", 0, "number of seeds of TestSoakChanges (default 10)")
	maxRunning = flag.Int("scenarios", 6, "number of scenarios that run concurrently")
)

// The timeouts only end a test that has failed.
const (
	settleTimeout  = 2 * time.Minute
	commandTimeout = 5 * time.Minute
	pollInterval   = 500 * time.Millisecond
)

// A world is a private network, with a router for visitors. Each scenario has its own, because all machines connect
// from 127.0.0.1, and routers limit the connections from one address.
type world struct {
	builds
	networkFile string
	hosting     *onelease.Hosting
	drainLimit  time.Duration
}

func newWorld(t *testing.T, b builds, s scenario) *world {
	// The streams of a visitor that has left would otherwise keep an old service running for minutes.
	drainLimit := 5 * time.Second
	if slices.ContainsFunc(s.steps, func(st step) bool { return st.hold != "" }) {
		drainLimit = 5 * time.Minute
	}
	network, file := clustertest.NewLoopbackNetwork(t)
	return &world{builds: b, networkFile: file, hosting: network.NewHosting(), drainLimit: drainLimit}
}

type builds struct {
	program, plugin string
}

func build(t *testing.T) builds {
	b := builds{program: *program, plugin: programs.Build(t, "test/changes/plugin")}
	if b.program == "" {
		b.program = programs.Build(t, "cmd/onelease")
	}
	return b
}

// maxStarting limits the scenarios whose machines start concurrently. On a busy processor, more would make their
// tunnel builds time out, and the retries would keep it so.
const maxStarting = 2

// runAll runs scenarios concurrently. They mostly wait, so the limit of t.Parallel would be too low.
func runAll(t *testing.T, b builds, scenarios []scenario) {
	starting, running := make(chan struct{}, maxStarting), make(chan struct{}, *maxRunning)
	var all sync.WaitGroup
	for _, s := range scenarios {
		running <- struct{}{}
		starting <- struct{}{}
		started := sync.OnceFunc(func() { <-starting })
		all.Go(func() {
			defer func() { <-running }()
			defer started()
			t.Run(s.String(), func(t *testing.T) { s.run(t, newWorld(t, b, s), started) })
		})
	}
	all.Wait()
}

var change, rollback = step{}, step{rollback: true}

// quick holds the scenarios of TestChanges. TestQuickScenarios says what their seeds were selected for.
var quick = []scenario{
	{130669, 3, apply, mainSite, []step{change, {rollback: true, choose: true}, {fault: brokenTarget}}},
	{2339, 1, apply, mainSite, []step{{kill: "m1", at: atVerdict}, {fault: answers500, inBook: true, kill: "m1", at: atData}, rollback, {kill: "m1", at: 2}}},
	{443, 1, apply, "", []step{{fault: killsHost}, change, {fault: noStart}}},
	{1882, 1, apply, mainSite, []step{{fault: deletedClient}, change, {fault: otherSiteFails}}},
	{4102, 1, reload, mainSite, []step{{fault: exitsLate}, {fault: otherLimit}, change, change}},
	{168, 3, reload, "", []step{{fault: brokenTarget}, change}},
}

// TestQuickScenarios fails if a change of the generator has left the fixed seeds without what they were selected for.
func TestQuickScenarios(t *testing.T) {
	covered := map[string]bool{}
	for _, s := range quick {
		covered[fmt.Sprint(s.command, " on ", s.machines)] = true
		a, b := s.generator().pair()
		covered[fmt.Sprint(s.command, " from ", a[0].services[0].kind)] = true
		covered[fmt.Sprint(s.command, " to ", b[0].services[0].kind)] = true
		covered["new site"] = covered["new site"] || len(a) < len(b)
		returns := len(slices.DeleteFunc(slices.Clone(s.steps), func(st step) bool { return st != change })) > 1
		removes := len(a) > len(b)
		if returns {
			removes = len(a) != len(b)
		}
		covered["removed site"] = covered["removed site"] || removes
		covered["restart"] = covered["restart"] || a[0].maxStreams != b[0].maxStreams
		covered["access list"] = covered["access list"] || a[0].services[0].friendsOnly
		undoesUpdate := s.command == reload && s.steps[0].fault == exitsLate && updatesInPlace(a[0], b[0])
		covered["refused update"] = covered["refused update"] || undoesUpdate
		covered["live copy"] = covered["live copy"] || unlisted(b, a) != ""
	}
	for _, want := range []string{
		"apply on 1", "apply on 3", "reload on 1", "reload on 3",
		"apply from proxy", "apply from site", "apply from plugin", "apply to plugin", "apply to proxy", "apply to sam",
		"reload from proxy", "reload from sam", "reload to site", "reload to plugin",
		"new site", "removed site", "restart", "access list", "live copy", "refused update",
	} {
		if !covered[want] {
			t.Errorf("no quick scenario has %q: select other seeds", want)
		}
	}
}

// updatesInPlace reports whether the second service of a site only gets other files.
func updatesInPlace(from, to site) bool {
	if len(from.services) < 2 || len(to.services) < 2 {
		return false
	}
	x, y := from.services[1], to.services[1]
	return x.kind == static && y.kind == static && x.name == y.name && x.port == y.port && x.text != y.text
}

func TestChanges(t *testing.T) {
	switches.SkipUnlessLong(t) // runs a network
	runAll(t, build(t), quick)
}

// TestSoakChanges runs scenarios whose size, command and steps depend on the seed too.
func TestSoakChanges(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") == "" {
		t.Skip("set ONELEASE_SOAK=1")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // the routers of all networks run in this process
	var all []scenario
	for _, seed := range sample.Seeds(t, *firstSeed, *seeds) {
		all = append(all, randomScenario(seed))
	}
	runAll(t, build(t), all)
}

func randomScenario(seed uint64) scenario {
	s := scenario{seed: seed, machines: []int{1, 3}[seed%2], command: []command{apply, reload}[seed/2%2]}
	s.book = []string{mainSite, "blog", "", privateSite}[seed/4%4]
	g := s.generator()
	a, b := g.pair()
	failure := func(now, next definition) step {
		for {
			st := step{fault: pick(g, faults...), inBook: s.book != "" && g.oneIn(2)}
			if g.withFault(st, now, next) != nil && (st.fault != otherLimit || s.command == reload) {
				return st
			}
		}
	}
	victim := func() string { return machineName(g.IntN(s.machines)) }
	// killedAtEnd kills a machine in half of the steps, at the confirmation or the revert.
	killedAtEnd := func(st step) step {
		if g.oneIn(2) && st.fault != killsHost && !st.fault.mayBeAccepted() {
			st.kill, st.at = victim(), pick(g, atVerdict, atData)
		}
		return st
	}
	crash := step{kill: victim(), at: g.IntN(killStages(s.machines))}

	if busy := busyNeighbour(a, b); busy != "" && s.command == apply {
		s.steps = []step{{fault: otherLimit, hold: busy}, crash}
		return s
	}

	back := change
	if s.command == apply {
		back = step{rollback: true, choose: unlisted(b, a) != ""}
	}
	s.steps = []step{killedAtEnd(failure(a, b)), killedAtEnd(change), failure(b, a), back}
	if !back.choose {
		s.steps = append(s.steps, crash)
	}
	return s
}

// busyNeighbour returns a site whose drain could delay another site's live copy until that moves, or "".
func busyNeighbour(a, b definition) string {
	mayMove := func(s site) bool { return len(s.oneAtATime) > 1 && b.site(s.name) != nil }
	for _, s := range a {
		home := s.services[0]
		drains := home.kind == proxy && !home.friendsOnly && s.clients == nil && s.oneAtATime == nil
		if drains && b.site(s.name) != nil && slices.ContainsFunc(a, mayMove) {
			return s.name
		}
	}
	return ""
}
