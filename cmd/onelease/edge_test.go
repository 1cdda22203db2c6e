package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// idleEdge returns the data directory of an edge that belongs to a private network and is not
// running.
func idleEdge(t *testing.T, caps string) string {
	return edgetest.WriteDir(t, func(ri *i2p.RouterInfo) { ri.Options["netId"], ri.Options["caps"] = "99", caps })
}

func TestEdgeSettingsRefused(t *testing.T) {
	t.Parallel()
	paths := strings.NewReplacer("GOOD", idleEdge(t, "XR"), "OTHER", idleEdge(t, "XR"), "FLOODFILL", idleEdge(t, "XfR"),
		"NEW", filepath.Join(t.TempDir(), "new"), "NETWORK", secretFile(t, "id = 99\n"))
	const up, frontend = "up --dir NEW --echo ", "frontend --dir NEW --sam 127.0.0.1:1 "
	for command, want := range map[string]string{
		up + "--router a=FLOODFILL":                                        "floodfill = false",
		up + "--router a=NEW/mistyped":                                     "name i2pd's data directory",
		up + "--router a=NEW/":                                             "name i2pd's data directory",
		up + "--router a=NEW/ --router b=NEW/b/":                           "name i2pd's data directory",
		up + "--router a=GOOD --router b=NEW/ --router c=NEW/":             "routers b and c have the same edge",
		up + "--router a=GOOD --router b=GOOD/.":                           "routers a and b have the same edge",
		up + "--router a=GOOD --router own --network NETWORK":              "--allow-direct",
		up + "--router a=GOOD --router b=127.0.0.1:1":                      "only one kind",
		up + "--router a=GOOD --edge-address nowhere":                      "want the IP address and port",
		up + "--router a=GOOD --router b=OTHER --edge-address 127.0.0.1:9": "want NAME=IP:PORT",
		up + "--router a=127.0.0.1:1 --edge-address 127.0.0.1:9":           "needs an edge",
		up + "--router a=127.0.0.1:1 --allow-direct":                       "only to Onelease routers",
		"sam --router a=FLOODFILL":                                         "floodfill = false",
		"sam --router a=GOOD --router b=GOOD":                              "the same edge",
		frontend + "--router FLOODFILL":                                    "floodfill = false",
		frontend + "--router GOOD --ssu2 outbound":                         "does not use SSU2",
		frontend + "--router GOOD --allow-direct":                          "does not apply",
		frontend + "--router a.access --edge-address 127.0.0.1:9":          "does not apply",
		"backend --dir NEW --builtin echo --router a=GOOD":                 "onelease frontend --router",
		"router --dir NEW --edge GOOD --share 80":                          "carries no transit",
		"router --dir NEW --edge GOOD --seed NEW":                          "does not apply",
		"router --dir NEW --edge GOOD --bandwidth 0":                       "want 1 KiB/s or more",
	} {
		fails(t, exitUsage, []string{want}, "", strings.Fields(paths.Replace(command))...)
	}
	if r := try(t, "", "doctor", "--router", paths.Replace("a=FLOODFILL")); r.code != 1 || !strings.Contains(r.stdout, "set floodfill = false") {
		t.Errorf("doctor with a floodfill as the edge = %+v, want exit code 1 and the setting to change in i2pd.conf", r)
	}
}

func TestEdgeExamples(t *testing.T) {
	t.Parallel()
	out := do(t, "config", "example", "i2pd")
	if !strings.Contains(out, "\nbandwidth = X\n") || strings.Contains(out, "\n[") || !strings.Contains(out, "\nport = ") {
		t.Errorf("config example i2pd printed %q, want bandwidth = X, a port and no section", out)
	}
	if second, third := i2pdExample(), i2pdExample(); second == out && third == out {
		t.Errorf("config example i2pd always prints %q, want a random port", out)
	}
	out = do(t, "config", "example", "up")
	if !strings.Contains(out, "\nedge = ") || strings.Contains(out, "\n[[router]]") {
		t.Errorf("config example up printed %q, want an edge and no I2CP router", out)
	}
}

func TestImportForEdge(t *testing.T) {
	t.Parallel()
	edge, keys := idleEdge(t, "XR"), keyFile(t)
	tunnels := testkit.TempFile(t, "tunnels.conf", "[site]\ntype = http\nhost = 127.0.0.1\nport = 8080\nkeys = "+keys+"\n", 0o644)
	out := do(t, "config", "import", tunnels, "--router", "a="+edge, "--edge-address", "127.0.0.1:9")
	if want := fmt.Sprintf("edge = %q\nedge-address = \"127.0.0.1:9\"\n", edge); !strings.Contains(out, want) {
		t.Errorf("import printed:\n%s\nwant %s", out, want)
	}
	if first, _, _ := strings.Cut(try(t, "", "config", "import", tunnels).stderr, "\n"); !strings.Contains(first, "--router i2pd=/var/lib/i2pd") {
		t.Errorf("first note without --router = %q, want it to recommend an edge", first)
	}
}

// awaitStatus waits until the status of the process in dir has all of the texts, and returns it.
func awaitStatus(t *testing.T, dir string, texts ...string) (status string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("last status:\n%s", status)
		}
	}()
	ct.Await(t, fmt.Sprintf("a status with %q", texts), func() bool {
		status = try(t, "", "status", "--dir", dir).stdout
		for _, text := range texts {
			if !testkit.Mentions(status, text) {
				return false
			}
		}
		return true
	})
	return status
}

func TestRouterStatusBehindEdge(t *testing.T) {
	t.Parallel()
	for flags, limit := range map[string]string{"": "of 8192", "--bandwidth 256": "of 256"} {
		dir := testkit.SocketDir(t)
		p := start(t, append([]string{"router", "--dir", dir, "--edge", idleEdge(t, "LR")}, strings.Fields(flags)...)...)
		p.awaitLog("set bandwidth = X")
		status := awaitStatus(t, dir, "set bandwidth = X", "systemctl start i2pd", limit)
		for _, text := range []string{"SSU2", "transit", "reachability"} {
			if testkit.Mentions(status, text) {
				t.Errorf("the status mentions %s, which does not apply behind an edge:\n%s", text, status)
			}
		}
		if out := try(t, "", "doctor", "--dir", dir).stdout; !strings.Contains(out, "edge-settings: ") {
			t.Errorf("doctor printed:\n%s\nwant the router's checks", out)
		}
	}
}

func TestDoctorFindsTheRunningEdges(t *testing.T) {
	t.Parallel()
	dir, edge := testkit.SocketDir(t), idleEdge(t, "XR")
	start(t, "up", "--dir", dir, "--echo", "--router", "a="+edge)
	awaitStatus(t, dir, "may be reseeding", "if it is not running, run systemctl start i2pd")
	out := try(t, "", "doctor", "--quick", "--dir", dir).stdout
	if !strings.Contains(out, "edge "+edge) || !strings.Contains(out, "duplicate "+edge) {
		t.Errorf("doctor printed:\n%s\nwant the checks edge and duplicate for %s", out, edge)
	}
	// The edge is stopped, as for maintenance. The process warns of that, and the doctor adds no failure.
	if strings.Contains(out, "fail  edge ") || strings.Contains(out, "not checked for this kind of router") {
		t.Errorf("doctor printed:\n%s\nwant only the checks of the edge's files", out)
	}
	out = try(t, "", "doctor", "--quick", "--dir", dir, "--router", "b="+idleEdge(t, "XR")).stdout
	if strings.Contains(out, "edge "+edge) {
		t.Errorf("doctor printed:\n%s\nwant only the edge that --router names", out)
	}
	if !strings.Contains(out, "fail  edge ") {
		t.Errorf("doctor printed:\n%s\nwant a failure for the stopped edge that --router names", out)
	}
}

// TestEdgeInHomeDirectory gives --router a ~, which some shells do not expand after "a=".
func TestEdgeInHomeDirectory(t *testing.T) {
	t.Parallel()
	edge := idleEdge(t, "XR")
	cmd := program(t, "doctor", "--quick", "--router", "a=~/"+filepath.Base(edge))
	cmd.Env = append(cmd.Env, "HOME="+filepath.Dir(edge))
	out, _ := combinedOutput(cmd) // the edge is stopped, so a check fails
	if !strings.Contains(string(out), "edge "+edge) {
		t.Errorf("doctor printed:\n%s\nwant the checks of %s", out, edge)
	}
}

func TestDoctorNamesAnEdgeThatItCannotFind(t *testing.T) {
	t.Parallel()
	dir, edge, moved := testkit.SocketDir(t), idleEdge(t, "XR"), filepath.Join(testkit.SocketDir(t), "moved")
	start(t, "up", "--dir", dir, "--echo", "--router", "a="+edge)
	awaitStatus(t, dir, "systemctl start i2pd")
	testkit.Check(t, os.Rename(edge, moved))
	out := try(t, "", "doctor", "--quick", "--dir", dir).stdout
	if want := "?     edge " + edge; !strings.Contains(out, want) || !strings.Contains(out, "--router NAME=DIR") {
		t.Errorf("doctor printed:\n%s\nwant %q, and the advice --router", out, want)
	}
	out = try(t, "", "doctor", "--quick", "--dir", dir, "--router", "a="+moved).stdout
	if !strings.Contains(out, "edge "+moved) || strings.Contains(out, "cannot find it") {
		t.Errorf("doctor printed:\n%s\nwant the checks of %s", out, moved)
	}
}

// An edgeWorld is a private network on the loopback, with two modelled edges.
type edgeWorld struct {
	*testing.T
	network *ct.Network
	file    string // describes the network
	a, b    *edgetest.Edge
	hosting *onelease.Hosting

	posting sync.RWMutex // see pauseJournals
}

func newEdgeWorld(t *testing.T) *edgeWorld {
	switches.SkipUnlessLong(t) // runs a network
	t.Parallel()
	w := &edgeWorld{T: t}
	w.network, w.file = ct.NewLoopbackNetwork(t)
	w.a, w.b = edgetest.Start(t, w.network.Network, "edge-a"), edgetest.Start(t, w.network.Network, "edge-b")
	w.hosting = w.network.NewHosting()
	return w
}

// awaitPage waits until a new visitor gets the page.
func (w *edgeWorld) awaitPage(keys, want string) {
	w.Helper()
	dest := ct.Must(i2p.ReadKeyFile(keys)).Destination
	ct.Await(w.T, "a new visitor to get the page "+want, func() bool {
		visitor := ct.Must(w.hosting.Open(w.Context(), onelease.Opening{}))
		defer visitor.Close()
		got, _ := ct.Get(visitor.Host(), dest, 15*time.Second)
		return got == want
	})
}

// TestUpBehindEdges adds, drains and removes edges, and then moves the site to another process.
func TestUpBehindEdges(t *testing.T) {
	w := newEdgeWorld(t)
	dir, keys, file := testkit.SocketDir(t), keyFile(t), filepath.Join(testkit.SocketDir(t), "up.toml")
	configure := func(edges map[string]*edgetest.Edge) {
		text := ""
		for name, e := range edges {
			text += fmt.Sprintf("[[own-router]]\nname = %q\nedge = %q\n", name, e.Dir)
		}
		testkit.WriteFile(t, file, text, 0o644)
	}
	configure(map[string]*edgetest.Edge{"a": w.a})
	up := start(t, "up", "--config", file, "--dir", dir, "--keys", keys, "--site", page(t, "old"), "--select-hops")
	reload := func(edges map[string]*edgetest.Edge) {
		configure(edges)
		testkit.Check(t, up.cmd.Process.Signal(syscall.SIGHUP))
	}
	awaitStatus(t, dir, "up is ready", "edge a: connected")
	w.awaitPage(keys, "old")

	reload(map[string]*edgetest.Edge{"a": w.a, "b": w.a})
	up.awaitLog("the same edge")
	reload(map[string]*edgetest.Edge{"a": w.a, "b": w.b})
	awaitStatus(t, dir, "edge b: connected")
	ct.Await(t, "the drain of router a to be accepted", func() bool { return try(t, "", "drain", "a", "--fast", "--dir", dir).code == 0 })
	reload(map[string]*edgetest.Edge{"b": w.b})
	up.awaitLog("router removed")
	w.awaitPage(keys, "old")

	next := start(t, "up", "--dir", testkit.SocketDir(t), "--keys", keys, "--site", page(t, "new"), "--replaces", dir,
		"--router", "a="+w.a.Dir, "--edge-address", w.a.Config.Addresses[0].String())
	next.awaitLog("replaced site stopped publishing")
	w.awaitPage(keys, "new")
	if cache := filepath.Join(dir, "router-a"); !statemark.IsStateDir(cache) {
		t.Errorf("IsStateDir = false for a router's directory with %v", ct.Must(os.ReadDir(cache)))
	}
}

// TestDirectRouterByAccessFile checks that a directly connected router is refused, even if the
// site's other router, which is behind an edge, has never responded.
func TestDirectRouterByAccessFile(t *testing.T) {
	w := newEdgeWorld(t)
	routerDir, dir, keys := testkit.SocketDir(t), testkit.SocketDir(t), keyFile(t)
	edge := start(t, "router", "--dir", routerDir, "--edge", w.a.Dir)
	edge.awaitLog("router started")
	edge.stop()
	direct := w.network.NewRouter()
	args := []string{
		"up", "--dir", dir, "--keys", keys, "--site", page(t, "hello"),
		"--router", "a=" + filepath.Join(routerDir, "router.access"), "--router", "b=" + direct.AccessFile(t),
	}
	up := start(t, args...)
	awaitStatus(t, dir, "up is NOT READY", "--allow-direct")
	if s := ct.Must(upprocess.Ask(t.Context(), filepath.Join(dir, "control.sock"))); direct.Seen("Publish LeaseSet") || s.Frontends[1].RouterUp {
		t.Errorf("the direct router has published or is up: %+v", s.Frontends[1])
	}
	up.stop()
	start(t, append(args, "--allow-direct")...)
	awaitStatus(t, dir, "up is ready")
	w.awaitPage(keys, "hello")
}

func TestClusterBehindEdges(t *testing.T) {
	w := newEdgeWorld(t)
	s := newSite(t)
	frontend := func(name string, args ...string) *process {
		return start(t, append([]string{"frontend", "--dir", s.nodeDir(name), "--sam", "127.0.0.1:0", "--router"}, args...)...)
	}
	for _, name := range []string{"a", "b", "direct"} {
		s.join("frontend", name)
	}
	s.join("backend", "web")
	a := frontend("a", w.a.Dir)
	start(t, "backend", "--dir", s.nodeDir("web"), "--builtin", "site", "--set", `site.root="`+page(t, "hello")+`"`)
	awaitStatus(t, s.nodeDir("web"), "is ready")
	w.awaitPage(s.keys, "hello")

	router := w.network.NewRouter()
	access := router.AccessFile(t)
	direct := frontend("direct", access)
	awaitStatus(t, s.nodeDir("b1"), "--allow-direct")

	// After a cold restart the refusal holds before any frontend behind an edge has attached.
	a.stop()
	direct.stop()
	s.kill("b1")
	s.start("b1")
	direct = frontend("direct", access)
	awaitStatus(t, s.nodeDir("b1"), "--allow-direct", "a is disconnected")
	a = frontend("a", w.a.Dir)
	frontend("b", w.b.Dir)
	ct.Await(t, "the drain of router a to be accepted", func() bool { return try(t, "", "drain", "a", "--dir", s.nodeDir("b1")).code == 0 })
	a.stop()
	w.awaitPage(s.keys, "hello")
	if router.Seen("Publish LeaseSet") || router.Seen("Send Packet") || router.Seen("Packet Received") {
		t.Error("the unconfirmed direct router has published or carried packets")
	}

	direct.stop()
	frontend("direct", access, "--allow-direct")
	ct.Await(t, "the confirmed router to serve", func() bool { return try(t, "", "drain", "b", "--dir", s.nodeDir("b1")).code == 0 })
}

func TestSAMAndNodeBehindEdges(t *testing.T) {
	w := newEdgeWorld(t)
	socket := "unix:" + filepath.Join(testkit.SocketDir(t), "sam.sock")
	args := []string{"sam", "--listen", testkit.ReserveAddr(t), "--udp", "none", "--admin", socket, "--router", "a=" + w.a.Dir, "--router", "b=" + w.b.Dir}
	bridge := start(t, args...)
	ct.Await(t, "the bridge to be ready behind both edges", func() bool {
		r := try(t, "", "status", "--admin", socket)
		return r.code == 0 && strings.Contains(r.stdout, "edge a: connected") && strings.Contains(r.stdout, "edge b: connected")
	})
	bridge.stop()
	again := program(t, args...)
	again.Env = bridge.cmd.Env // with the same TMPDIR
	startCommand(t, again).awaitLog("tunnels-kept=true")

	node := ct.Must(onelease.Start(onelease.Config{Dir: t.TempDir(), Routers: []onelease.Router{{Name: "a", Edge: w.a.Dir}}}))
	defer node.Close()
	testkit.Check(t, node.Ready(t.Context()))
	if err := node.ChangeRouters([]onelease.Router{{Name: "b", Edge: w.a.Dir}}); err == nil {
		t.Error("ChangeRouters accepted the same edge twice")
	}
	testkit.Check(t, node.ChangeRouters([]onelease.Router{{Name: "b", Edge: w.b.Dir}}))
	if got := assembly.SiteOf(node).Status().Own.Routers[1].Embedded.Hash(); got != w.b.Router().Hash() {
		t.Errorf("hash of router b = %v, want its edge's", got)
	}
}

// TestEdgeThatHasNeverRun starts a command and a Node with two edges, of which the first has no
// directory yet. Both serve through the second, and use the first once it runs.
func TestEdgeThatHasNeverRun(t *testing.T) {
	w := newEdgeWorld(t)
	late := filepath.Join(t.TempDir(), "i2pd")
	m := newUpMachine(t, fmt.Sprintf("[[own-router]]\nname = \"late\"\nedge = %q\n", late)+edgeTable("a", w.a), "home")
	m.run()
	node, err := onelease.Start(onelease.Config{Dir: t.TempDir(), Routers: []onelease.Router{{Name: "late", Edge: late}, {Name: "a", Edge: w.a.Dir}}})
	testkit.Check(t, err)
	defer node.Close()
	testkit.Check(t, node.Ready(t.Context()))
	awaitStatus(t, m.dir, "up is ready", "start i2pd once")
	w.awaitPages(destinationIn(m.dir), "home")

	testkit.Check(t, os.Symlink(w.b.Dir, late))
	m.awaitPassed("router late")
	ct.Await(t, "the Node to have tunnels through the late edge", func() bool { return len(assembly.SiteOf(node).Status().Own.Routers[0].Leases) > 0 })
	if got, want := assembly.SiteOf(node).Status().Own.Routers[0].Embedded.Hash(), w.b.Router().Hash(); got != want {
		t.Errorf("hash of the late router = %v, want its edge's, %v", got, want)
	}
}
