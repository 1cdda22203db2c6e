package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// A dataCluster has machines whose main site gets a plugin, with no further setting.
type dataCluster struct {
	firewalls map[string]*firewall // nil unless each machine is to have one
	*edgeWorld
	machines    map[string]*upMachine
	awaitWrites func() // see keepJournal
}

// newDataCluster starts a cluster that serves no plugin yet.
func newDataCluster(t *testing.T, names ...string) *dataCluster {
	return (&dataCluster{edgeWorld: newEdgeWorld(t)}).found(names)
}

func (c *dataCluster) found(names []string) *dataCluster {
	c.machines = map[string]*upMachine{}
	c.add(names[0])
	for _, name := range names[1:] {
		c.add(name, "--join", c.machines[names[0]].invite(1))
	}
	c.awaitWhole()
	return c
}

func (c *dataCluster) add(name string, args ...string) {
	m := newUpMachine(c.T, edgeTable("edge", edgetest.Start(c.T, c.network.Network, "edge-"+name)), "")
	c.machines[name] = m
	if c.firewalls != nil {
		c.firewalls[name] = startFirewall(c.T, m.address)
	}
	c.start(name, args...)
}

func (c *dataCluster) start(name string, args ...string) {
	m := c.machines[name]
	addresses := []string{"--cluster", m.address}
	if wall := c.firewalls[name]; wall != nil {
		addresses = []string{"--cluster", wall.address, "--listen", m.address}
	}
	m.follow("", slices.Concat(args, addresses, []string{"--echo", "--name", name})...)
}

func (c *dataCluster) awaitWhole() {
	c.Helper()
	n := len(c.machines)
	voters := n - (n+1)%2 // an odd number
	for _, m := range c.machines {
		awaitStatus(c.T, m.dir, "up is ready", fmt.Sprintf("machines: %d of %[1]d up", n), fmt.Sprint("voters: ", voters))
	}
}

// deploying returns the command that gives the main site a plugin with further keys.
func (c *dataCluster) deploying(via, program, keys string) []string {
	return c.machines[via].applying(fmt.Sprintf("[[service]]\nname = 'notes'\npath = %q\n%s\n", program, keys))
}

// beginWriting starts the visitor that fails the test if a page lacks an acknowledged write.
func (c *dataCluster) beginWriting() {
	c.awaitWrites = c.keepJournal(destinationIn(c.machines["east"].dir))
	c.awaitWrites()
}

var servesAlone = regexp.MustCompile(`(\w+) serves alone, since it has the site's data`)

// holder waits until a machine's status names the one that serves, and no move is in progress.
func (c *dataCluster) holder(via string) (name string) {
	c.Helper()
	testkit.Until(c.T, "one machine serves the data", func() bool {
		status := try(c.T, "", "status", "--dir", c.machines[via].dir).stdout
		match := servesAlone.FindStringSubmatch(status)
		if match != nil {
			name = match[1]
		}
		return match != nil && !strings.Contains(status, "is moving")
	})
	return name
}

// others returns the sorted names of all machines but one.
func (c *dataCluster) others(name string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.machines)), func(other string) bool { return other == name })
}

func (c *dataCluster) dataOf(name string) string {
	return filepath.Join(c.machines[name].dir, "services/notes/data")
}

func (c *dataCluster) choosing(name, via string, more ...string) []string {
	return append([]string{"cluster", "choose", name, "--dir", c.machines[via].dir}, more...)
}

// expectStandsBy checks that a machine is ready, and runs no process of the plugin.
func (c *dataCluster) expectStandsBy(name, holder string) {
	c.Helper()
	m := c.machines[name]
	awaitStatus(c.T, m.dir, "up is ready", "stands by, since "+holder+" has the site's data")
	testkit.Until(c.T, name+" runs no plugin", func() bool { return len(m.report().Status.Backend.Services[0].Instances) == 0 })
}

// expectNoPlan checks that apply refuses a definition before it deploys anything.
func expectNoPlan(t *testing.T, reason string, args []string) {
	t.Helper()
	if got := try(t, "", args...); got.code != exitFailed || !strings.Contains(got.stderr, reason) || strings.Contains(got.stdout, "Deploying") {
		t.Fatalf("apply = %+v, want a refusal with %q", got, reason)
	}
}

// TestSiteWaitsForItsData grows a machine with data into a cluster, releases on it, and loses it.
func TestSiteWaitsForItsData(t *testing.T) {
	c := newDataCluster(t, "east")
	east, program := c.machines["east"], sitePlugin(t, journalVersion)
	do(t, c.deploying("east", program, "")...)
	c.beginWriting()
	for _, name := range []string{"west", "north"} {
		c.add(name, "--join", east.invite(1))
		c.expectStandsBy(name, "east")
	}
	c.awaitWhole()
	do(t, c.deploying("west", program, "env = { RELEASE = '2' }")...)
	c.awaitWrites()
	if files := testkit.Files(c.dataOf("west")); len(files) > 0 {
		t.Errorf("files on a machine without the data = %q, want none", files)
	}

	east.process.kill()
	west := c.machines["west"]
	awaitStatus(t, west.dir, "waiting for east, which has the site's data")
	testkit.Until(t, "the new leader refuses a choice for the data's sake", func() bool {
		got := try(t, "", c.choosing("west", "west")...)
		return got.code == exitFailed && strings.Contains(got.stderr, "east has the site's data, and is not connected")
	})
	fails(t, exitFailed, []string{"east has the data, and is not connected"}, "", "drain", "east", "--dir", west.dir)
	expectNoPlan(t, "must try the change of its plugins", c.deploying("west", program, "env = { RELEASE = '3' }"))
	time.Sleep(15 * time.Second) // longer than a permit
	c.start("east")
	c.awaitWrites()
	c.expectStandsBy("west", "east")
}

// TestOnlyDataCostsTheFailover deploys a plugin without data, one with data, and one with unmanaged data.
func TestOnlyDataCostsTheFailover(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	home := destinationIn(c.machines["east"].dir)
	static := fmt.Sprintf("settings = { root = %q }\nenv = { UNUSED = %q }", readOnlyPage(t, "home"), t.TempDir())
	expectFailover := func(victim string) {
		t.Helper()
		c.machines[victim].process.kill()
		c.awaitPages(home, "home")
		c.start(victim)
		c.awaitWhole()
	}

	do(t, c.deploying("east", sitePlugin(t, "1.0"), static)...)
	expectFailover("east")

	// The data of a refused release is gone again.
	failsAfterPlan(t, exitFailed, "was reverted", c.deploying("east", scriptPlugin(t, "notes", "touch file; sleep 3; exit 1"), static))
	testkit.Until(t, "all machines serve", func() bool { return c.machines["west"].checks()["chosen"].Name == "" })

	caching := scriptPlugin(t, "notes", "touch cache")
	do(t, c.deploying("east", caching, static)...)
	holder := c.holder("east")
	unmanaged := c.deploying("east", caching, static+"\nunmanaged-data = true")
	failsAfterPlan(t, exitUsage, "--drop data", unmanaged)
	do(t, append(unmanaged, "--drop", "data")...)
	expectFailover(holder)
}

// TestFirstWriteChoosesItsMachine has a plugin that runs on all machines until then, and saves at each stop. The data
// also outlasts its plugin's removal.
func TestFirstWriteChoosesItsMachine(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	deploy := c.deploying("east", sitePlugin(t, journalVersion), "")
	do(t, deploy...)
	c.beginWriting()
	first := c.holder("east")

	last := c.others(first)[1]
	do(t, c.choosing(last, "east")...)
	do(t, append(c.machines["east"].applying(echoService), "--drop", "data", "--drop", "page")...)
	do(t, "apply", "--rollback", "--yes", "--dir", c.machines["east"].dir)
	c.awaitWrites()
	if got := c.holder("east"); got != last {
		t.Errorf("after a removal and a rollback %s serves, want %s", got, last)
	}
}

// TestSplitDataIsNotHidden starts a plugin on files that two machines have already.
func TestSplitDataIsNotHidden(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	east, program := c.machines["east"], scriptPlugin(t, "notes", "")
	home := destinationIn(east.dir)
	for _, name := range []string{"east", "west"} {
		testkit.WriteFile(t, filepath.Join(c.dataOf(name), "index.html"), name, 0o600)
	}
	const keys = "settings = { root = '/proc/self/cwd' }"
	do(t, append(c.deploying("east", program, keys+"\nunmanaged-data = true"), "--drop", "page")...)
	do(t, c.deploying("east", program, keys)...)

	awaitStatus(t, east.dir, "the site's data is split over east, west")
	awaitStatus(t, c.machines["north"].dir, "up is ready", "stands by, since only other machines have")
	c.awaitPages(home, "east", "west")
	listed := east.applying(fmt.Sprintf("one-at-a-time = ['east']\n[[service]]\nname = 'notes'\npath = %q\n%s\n", program, keys))
	expectNoPlan(t, "could hide a part of its data", listed)
	fails(t, exitFailed, []string{"is split over east, west", "--drop data"}, "", c.choosing("west", "east")...)

	do(t, c.choosing("west", "east", "--drop", "data")...)
	c.expectStandsBy("east", "west")
	c.awaitPages(home, "west")

	do(t, c.choosing("east", "east")...)
	kept := testkit.Must(filepath.Glob(c.dataOf("east") + ".unmerged-*/index.html"))
	if len(kept) == 0 || string(testkit.Must(os.ReadFile(kept[len(kept)-1]))) != "east" {
		t.Errorf("copies on east = %q, want the last to have the dropped part", kept)
	}
	c.awaitPages(home, "west")
}

// TestDataMovesWithItsSite has a plugin that keeps all writes in its memory until it stops.
func TestDataMovesWithItsSite(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	do(t, c.deploying("east", sitePlugin(t, guestbookVersion), "")...)
	first := c.holder("east")
	c.beginWriting()
	ballast := make([]byte, 8<<20)
	rand.NewChaCha8([32]byte{}).Read(ballast)
	testkit.WriteFile(t, filepath.Join(c.dataOf(first), "ballast"), ballast, 0o600)
	operator := c.machines["north"].dir
	standby, successor := c.others(first)[0], c.others(first)[1]

	if out := do(t, "drain", standby, "--dir", operator); strings.Contains(out, "moved") {
		t.Errorf("drain of another machine = %q, want no move", out)
	}
	fails(t, exitFailed, []string{standby + " is drained"}, "", c.choosing(standby, "north")...)
	wantInOutput(t, do(t, "drain", first, "--wait", "--dir", operator), "has moved to "+successor+"; sent 8.0 MiB", "can be stopped")
	fails(t, exitFailed, []string{"no other machine can take its data"}, "", "drain", successor, "--dir", operator)
	c.awaitWrites()
	c.machines[first].process.kill()
	c.awaitWrites()

	c.start(first)
	for _, name := range []string{first, standby} {
		awaitCommand(t, 0, nil, "undrain", name, "--dir", operator)
	}
	c.expectStandsBy(first, successor)
	out := do(t, c.choosing(first, "north")...)
	if !regexp.MustCompile(`; sent \d+ (B|bytes)`).MatchString(out) {
		t.Errorf("output of the way back = %q, want less than a KiB sent", out)
	}
	c.awaitWrites()

	c.machines[first].process.stop()
	c.start(first)
	c.awaitWrites()
	if files := testkit.Files(c.dataOf(standby)); c.holder("north") != first || len(files) > 0 {
		t.Errorf("after a restart, %s has the files %q; want no move", standby, files)
	}
}

// TestOwnFilesKeepDataWithItsProgram has a plugin in each machine's own file, which only one of them runs.
func TestOwnFilesKeepDataWithItsProgram(t *testing.T) {
	c := &dataCluster{edgeWorld: newEdgeWorld(t), machines: map[string]*upMachine{}}
	script := string(testkit.Must(os.ReadFile(eagerJournal(t, ""))))
	programs := map[string]string{}
	for _, name := range []string{"east", "west", "north"} {
		m := newUpMachine(t, edgeTable("edge", edgetest.Start(t, c.network.Network, "edge-"+name)), "")
		c.machines[name] = m
		programs[name] = testkit.TempFile(t, "notes", script, 0o755)
		args := []string{"--cluster", m.address, "--name", name}
		if name != "east" {
			args = append(args, "--join", c.machines["east"].invite(1))
		}
		m.follow(fmt.Sprintf("[[service]]\npath = %q\n", programs[name]), args...)
	}
	c.awaitWhole()
	c.beginWriting()
	east, west := c.machines["east"], c.machines["west"]
	if out := do(t, "plugin", "reload", "notes", "--cluster", "--dir", west.dir); !strings.Contains(out, "west: stands by") || strings.Contains(out, "program") {
		t.Errorf("output of a reload = %q, want west to stand by, and no warning", out)
	}

	testkit.WriteFile(t, programs["west"], script+"# another version\n", 0o755)
	wantInOutput(t, do(t, "plugin", "reload", "notes", "--cluster", "--dir", west.dir), "has another program")
	fails(t, exitFailed, []string{"has another program on the receiving machine"}, "", c.choosing("west", "west")...)
	wantGaps(t, []string{"lacks the program that east runs"}, encrypted(t, "backup", filepath.Join(t.TempDir(), "backup"), "--dir", west.dir)...)
	do(t, encrypted(t, "backup", filepath.Join(t.TempDir(), "backup"), "--dir", c.machines["north"].dir)...)

	testkit.WriteFile(t, programs["west"], script, 0o755)
	do(t, c.choosing("west", "west")...)
	c.awaitWrites()

	east.process.kill()
	c.machines["north"].process.kill()
	awaitStatus(t, west.dir, "no leader confirms")
	do(t, "plugin", "backup", "notes", filepath.Join(t.TempDir(), "notes.tar"), "--dir", west.dir)
}

// TestFirstDeploymentNeedsNoAbsentMachine also checks that its return hides nothing.
func TestFirstDeploymentNeedsNoAbsentMachine(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	c.machines["north"].process.kill()
	do(t, c.deploying("east", eagerJournal(t, ""), "")...)
	holder := c.holder("east")
	c.beginWriting()
	do(t, encrypted(t, "backup", filepath.Join(t.TempDir(), "backup"), "--dir", c.machines["west"].dir)...)

	c.start("north")
	c.expectStandsBy("north", holder)
	c.awaitWrites()
}
