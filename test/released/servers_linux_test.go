package released_test

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// These tests open what record-servers.sh has recorded.

const (
	serversRecording = "0.14-servers/"

	// These are the notes at each stage of the recording.
	movedNotes      = "first\non two\non one\n"
	replicatedNotes = movedNotes + "replicated\n"
	lastNotes       = replicatedNotes + "last\n"
)

var serverAddresses = map[string]string{"one": machineAddress, "two": "127.0.0.1:7661", "three": "127.0.0.1:7662"}

// A serverCluster runs recorded machines whose revision has the notes server.
type serverCluster struct {
	t        *testing.T
	dir      string // has a directory for each machine
	network  *machineNetwork
	machines map[string]*upprocess.Process
	access   string // the file of any of their routers
}

// newServerCluster provides the program that the recorded script looks for.
func newServerCluster(t *testing.T, dir string) *serverCluster {
	testkit.Check(t, os.Symlink(programs.Build(t, "test/notesserver"), filepath.Join(dir, "notesserver")))
	return &serverCluster{t: t, dir: dir, network: newMachineNetwork(t), machines: map[string]*upprocess.Process{}}
}

func unpackServers(t *testing.T, name string) *serverCluster {
	dir := copyOf(t, serversRecording+name)
	for line := range strings.Lines(goldenfiles.Read(t, serversRecording+"links.txt")) {
		link, target, _ := strings.Cut(strings.TrimSpace(line), " ")
		if path, isOwn := strings.CutPrefix(link, name+"/"); isOwn {
			testkit.Check(t, os.Symlink(target, filepath.Join(dir, path)))
		}
	}
	return newServerCluster(t, dir)
}

func (c *serverCluster) start(names ...string) {
	for _, name := range names {
		cfg := c.network.config(filepath.Join(c.dir, name), name, serverAddresses[name])
		cfg.FollowRevisions = true
		cfg.Services = nil
		c.access = cfg.OwnRouters[0].Access
		c.machines[name] = runProcess(c.t, cfg)
	}
}

// awaitData returns a machine's view of the data, once the site is ready and that view is accepted.
func (c *serverCluster) awaitData(name, what string, accepts func(admin.SiteData) bool) (data admin.SiteData) {
	c.t.Helper()
	client := admin.Client{Addr: admin.Unix + c.machines[name].Control()}
	testkit.Until(c.t, what, func() bool {
		report, err := client.Report(c.t.Context())
		if err != nil || !report.Ready || len(report.Data) == 0 {
			return false
		}
		data = report.Data[0]
		return data.Machine != "" && accepts(data)
	})
	return data
}

func (c *serverCluster) wantPage(want string) {
	c.t.Helper()
	site := readKeys(c.t, serversRecording+"served/one/destination.dat").Destination
	visitorOf(c.t, c.access, site)("/", want)
}

// wantReplicatedFiles checks the rest of a machine's data.
func (c *serverCluster) wantReplicatedFiles(name string) {
	c.t.Helper()
	want := goldenfiles.Read(c.t, serversRecording+"replicated/one/services/notes/data/pages/large")
	got, err := os.ReadFile(filepath.Join(c.dir, name, "services/notes/data/link"))
	if string(got) != want {
		c.t.Errorf("the link on %s leads to %d bytes, with error %v; want the recorded %d", name, len(got), err, len(want))
	}
}

func hasCopy(machine, state string) func(admin.SiteData) bool {
	return func(data admin.SiteData) bool {
		return slices.ContainsFunc(data.Copies, func(c admin.Copy) bool { return c.Machine == machine && c.State == state })
	}
}

func TestServersAndTheirCopies(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	for name, test := range map[string]func(*testing.T){
		"moved data":              testMovedServer,
		"unmerged copy":           testUnmergedCopy,
		"replicas":                testReplicas,
		"replicas without holder": testReplicasAlone,
		"backup":                  func(t *testing.T) { testServerBackup(t, "served.backup", "one", movedNotes) },
		"backup of replicas":      func(t *testing.T) { testServerBackup(t, "replicated.backup", "two", replicatedNotes) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func testMovedServer(t *testing.T) {
	c := unpackServers(t, "served")
	c.start("one", "two", "three")
	data := c.awaitData("one", "two has an outdated copy", hasCopy("two", "outdated"))
	if data.Machine != "one" || data.LastBackup == nil {
		t.Errorf("data = %+v, want it on one, with the time of a backup", data)
	}
	c.wantPage("version 2\n" + movedNotes)

	c.awaitData("three", "all machines are ready", hasCopy("two", "outdated"))
	c.awaitData("two", "all machines are ready", hasCopy("two", "outdated"))
	client := rollout.Client{Control: c.machines["one"].Control(), Progress: io.Discard}
	plan := testkit.Must(client.PlanRollback(t.Context(), testkit.Must(client.Current(t.Context())).Record))
	testkit.Check(t, client.Deploy(t.Context(), plan))
	c.wantPage("version 1\n" + movedNotes)
}

func testUnmergedCopy(t *testing.T) {
	c := unpackServers(t, "unmerged")
	c.start("one", "two", "three")
	c.awaitData("two", "one has an unmerged copy", hasCopy("one", "unmerged"))
	c.wantPage("version 2\nfirst\non two\n")
}

func testReplicas(t *testing.T) {
	c := unpackServers(t, "replicated")
	c.start("one", "two", "three")
	data := c.awaitData("one", "the site survives any loss", func(d admin.SiteData) bool { return len(d.Survives) == 3 })
	c.wantPage("version 2\n" + replicatedNotes)
	c.wantReplicatedFiles(data.Machine)
}

// testReplicasAlone removes the plugin's directories, so that only the replicas have the data.
func testReplicasAlone(t *testing.T) {
	c := unpackServers(t, "crashed")
	for _, name := range []string{"two", "three"} {
		testkit.Check(t, os.RemoveAll(filepath.Join(c.dir, name, "services/notes/data")))
	}

	c.start("two", "three")
	data := c.awaitData("two", "another machine holds the data", func(d admin.SiteData) bool { return d.Machine != "one" })
	c.wantPage("version 2\n" + lastNotes)
	c.wantReplicatedFiles(data.Machine)
}

// testServerBackup restores the machine that was the leader.
func testServerBackup(t *testing.T, name, leader, notes string) {
	c := newServerCluster(t, testkit.SocketDir(t))
	testkit.Check(t, os.Rename(restoredWhole(t, serversRecording+name), filepath.Join(c.dir, leader)))
	c.start(leader)
	c.awaitData(leader, "the site is ready", func(d admin.SiteData) bool { return d.Machine == leader })
	c.wantPage("version 2\n" + notes)
}
