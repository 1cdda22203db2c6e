package oneleaserouters

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// A lonelyEdge is an i2pd without peers, on a machine behind a NAT.
type lonelyEdge struct {
	t       *testing.T
	machine i2pd.Namespace
	program string
	dir     string
	log     string
	router  *i2pd.Process
}

const lonelyPort = "21987"

func newLonelyEdge(t *testing.T) *lonelyEdge {
	e := &lonelyEdge{t: t, machine: i2pd.NewNamespace(t), program: programs.Build(t, "cmd/onelease"), dir: t.TempDir(), log: filepath.Join(t.TempDir(), "out")}
	e.machine.Shell(t, "ip link set lo up; %s setup link-address", e.program)
	return e
}

// start puts the output of "onelease config example i2pd" at the top of Debian's i2pd.conf, outside
// the data directory, and runs i2pd in ns with the port on its command line.
func (e *lonelyEdge) start(ns i2pd.Namespace) {
	t, binary := e.t, i2pd.BinaryOf(e.t, i2pd.Newest)
	example := testkit.Must(e.machine.Command(e.program, "config", "example", "i2pd").Output())
	debian := testkit.Must(os.ReadFile(filepath.Join(filepath.Dir(binary), "etc", "i2pd", "i2pd.conf")))
	file := testkit.TempFile(t, "i2pd.conf", string(example)+string(debian), 0o644)
	router := i2pd.NewProcess("edge", e.log)
	e.router = router
	testkit.Check(t, router.Launch(ns.Command("prlimit", fmt.Sprintf("--nofile=%d:", edgedir.MinOpenFiles), binary, "--datadir", e.dir, "--conf="+file, "--port", lonelyPort, "--loglevel=info",
		"--netid=99", "--reseed.threshold=0", "--reseed.file=/nonexistent", "--reseed.urls=http://127.0.0.1:1/", "--addressbook.enabled=false")))
	t.Cleanup(func() {
		router.Kill()
		router.ReportCrashes(t)
		if t.Failed() {
			t.Logf("last output of i2pd: %q", router.LastWords(10))
		}
	})
	testkit.Within(t, 2*time.Minute, "i2pd listens, and is suitable", func() bool {
		time.Sleep(200 * time.Millisecond)
		listeners, _ := ns.Command("ss", "-Hltn", "sport = "+lonelyPort).Output()
		edge, err := edgedir.Read(e.dir)
		return err == nil && len(listeners) > 0 && edge.ConfigFile == file && len(edge.Findings(time.Now())) == 0
	})
}

func (e *lonelyEdge) wantDoctor(want string, flags ...string) {
	e.t.Helper()
	out, _ := e.machine.Command(append([]string{e.program, "doctor", "--router", "a=" + e.dir}, flags...)...).CombinedOutput()
	if !strings.Contains(string(out), want) {
		e.t.Errorf("doctor %v printed:\n%s\nwant %q", flags, out, want)
	}
}

// TestEdgeExample checks that the documented settings give an edge that completes doctor's handshake,
// and that doctor does not make i2pd turn the next connection away.
func TestEdgeExample(t *testing.T) {
	e := newLonelyEdge(t)
	e.start(e.machine)
	for range 3 {
		e.wantDoctor("is suitable, and completed a handshake at 127.0.0.1:" + lonelyPort)
	}
	if log := testkit.Must(os.ReadFile(e.log)); strings.Contains(string(log), "already pending") {
		t.Error("i2pd logged a pending handshake after doctor's, want none")
	}
	e.wantDoctor("is suitable", "--edge-address", "127.0.0.1:"+lonelyPort)
	e.wantDoctor("is suitable", "--edge-address", "192.175.48.201:"+lonelyPort) // as earlier releases wrote it
	e.wantDoctor("i2pd is running, but nothing listens", "--edge-address", "127.0.0.1:21988")
	e.machine.Shell(t, "nft flush ruleset")
	e.wantDoctor("has lost its nftables filter")
	e.machine.Shell(t, "%s setup link-address --undo", e.program)
	e.wantDoctor("refuses connections from 127.0.0.1", "--edge-address", "127.0.0.1:"+lonelyPort)
}

// TestEdgeInContainer follows the recipe of docs/edges.md for an i2pd behind a bridge. The rule is
// of the kind with which Docker and Podman publish a port.
func TestEdgeInContainer(t *testing.T) {
	e, container := newLonelyEdge(t), i2pd.NewNamespace(t)
	e.machine.Shell(t, "ip link add docker0 type veth peer name eth0 netns %d; ip address add 172.17.0.1/16 dev docker0; ip link set docker0 up", container)
	container.Shell(t, "ip link set lo up; ip address add 172.17.0.2/16 dev eth0; ip link set eth0 up; ip route add default via 172.17.0.1")
	e.start(container)
	e.wantDoctor("in a container, publish the port")
	e.wantDoctor("refuses connections from 172.17.0.1", "--edge-address", "172.17.0.2:"+lonelyPort)

	e.machine.Shell(t, `nft 'add table ip nat; add chain ip nat output { type nat hook output priority -100; }'
		nft add rule ip nat output ip daddr != 127.0.0.0/8 fib daddr type local tcp dport %s dnat to 172.17.0.2`, lonelyPort)
	e.wantDoctor("is suitable")
	e.startSite().await("edge connected", 1)
}

// A lonelySite is "onelease up" behind a lonelyEdge.
type lonelySite struct {
	t   *testing.T
	log string
}

func (e *lonelyEdge) startSite() lonelySite {
	t := e.t
	s := lonelySite{t, filepath.Join(t.TempDir(), "site.log")}
	site := i2pd.NewProcess("onelease up", s.log)
	testkit.Check(t, site.Launch(e.machine.Command(e.program, "up", "--dir", filepath.Join(t.TempDir(), "site"), "--router", "a="+e.dir, "--echo")))
	t.Cleanup(func() {
		site.Kill()
		if t.Failed() {
			t.Logf("last output of the site: %q", site.LastWords(10))
		}
	})
	return s
}

// await waits until the site has logged a text that many times.
func (s lonelySite) await(text string, times int) {
	s.t.Helper()
	testkit.Within(s.t, 2*time.Minute, "the site logs "+text, func() bool {
		time.Sleep(100 * time.Millisecond)
		log, _ := os.ReadFile(s.log)
		return strings.Count(string(log), text) >= times
	})
}

// TestEdgeOutOfFiles checks that the cause is named, and that the handshakes which timed out meanwhile do
// not make i2pd turn the site away once it has descriptors again.
func TestEdgeOutOfFiles(t *testing.T) {
	e := newLonelyEdge(t)
	e.start(e.machine)
	e.machine.Shell(t, "prlimit --pid %d --nofile=8192:", e.router.Pid())
	e.wantDoctor("may open only 8192 files")

	e.machine.Shell(t, "prlimit --pid %d --nofile=3:", e.router.Pid())
	site := e.startSite()
	e.wantDoctor("has used up its 3 open files")
	site.await("has used up its 3 open files", 1)

	e.machine.Shell(t, "prlimit --pid %d --nofile=%d:", e.router.Pid(), edgedir.MinOpenFiles)
	start := time.Now()
	site.await("edge connected", 1)
	t.Logf("the site connected %v after the limit was raised", time.Since(start).Round(time.Second))
	if log := testkit.Must(os.ReadFile(e.log)); strings.Contains(string(log), "already pending") {
		t.Error("i2pd turned a connection away because of an abandoned handshake, want none")
	}
}
