package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// An upMachine is an "onelease up" process with its own directory and configuration file.
type upMachine struct {
	*sitesWorld
	address string // value of --cluster
	content string // directory that the main site serves
	view    upView
}

// newUpMachine prepares a machine with the given router tables, whose main site serves text.
func newUpMachine(t *testing.T, routers, text string) *upMachine {
	dir := testkit.SocketDir(t)
	m := &upMachine{address: testkit.ReserveAddr(t), content: page(t, text), sitesWorld: &sitesWorld{
		upWorld: &upWorld{t: t, dir: filepath.Join(dir, "site")}, file: filepath.Join(dir, "up.toml"), tables: routers,
	}}
	testkit.WriteFile(t, m.file, routers, 0o644)
	return m
}

func (m *upMachine) run(args ...string) {
	m.t.Helper()
	m.process, m.view = m.up(append([]string{"--config", m.file, "--site", m.content, "--drain-limit", "5s"}, args...)...)
	process := m.process
	m.t.Cleanup(func() {
		if m.t.Failed() {
			m.t.Logf("log of %s:\n%s", m.address, process.log())
		}
	})
}

func (m *upMachine) runInCluster(args ...string) {
	m.t.Helper()
	m.run(append([]string{"--cluster", m.address}, args...)...)
}

// invite returns a file with a token for that many machines.
func (m *upMachine) invite(uses int) string {
	m.t.Helper()
	return secretFile(m.t, do(m.t, "cluster", "invite", "--dir", m.dir, "--uses", fmt.Sprint(uses)))
}

// awaitPassed waits until the machine's check of that name passes.
func (m *upMachine) awaitPassed(name string) {
	m.t.Helper()
	ct.Await(m.t, "the check "+name+" to pass", func() bool {
		report := decode[admin.Report](m.t, try(m.t, "", "status", "--dir", m.dir, "--json").stdout)
		return slices.ContainsFunc(report.Checks, func(c admin.Check) bool { return c.Name == name && c.OK })
	})
}

func edgeTable(name string, e *edgetest.Edge) string {
	return fmt.Sprintf("[[own-router]]\nname = %q\nedge = %q\n", name, e.Dir)
}

func siteTable(name, root string) string {
	return fmt.Sprintf("[[site]]\nname = %q\n[[site.service]]\nbuiltin = \"site\"\nsettings = { root = %q }\n", name, root)
}

// destinationIn returns the Destination whose generated keys are in dir.
func destinationIn(dir ...string) i2p.Destination {
	return ct.Must(i2p.ReadKeyFile(filepath.Join(append(dir, onelease.KeysFile)...))).Destination
}

// awaitPages waits until new visitors have received each of the pages.
func (w *edgeWorld) awaitPages(dest i2p.Destination, pages ...string) {
	w.Helper()
	ct.Await(w.T, fmt.Sprintf("new visitors to get the pages %q", pages), func() bool {
		visitor := ct.Must(w.hosting.Open(w.Context(), onelease.Opening{}))
		defer visitor.Close()
		got, _ := ct.Get(visitor.Host(), dest, 15*time.Second)
		pages = slices.DeleteFunc(pages, func(page string) bool { return page == got })
		return len(pages) == 0
	})
}

func awaitVisit(t *testing.T, visitor backend.Node, dest i2p.Destination) {
	t.Helper()
	ct.Await(t, "the visitor to get a page", func() bool {
		_, err := ct.Get(visitor, dest, 10*time.Second)
		return err == nil
	})
}

// TestUpGrowsIntoCluster converts a site behind an edge, adds two machines, and then loses each
// machine in turn.
func TestUpGrowsIntoCluster(t *testing.T) {
	w := newEdgeWorld(t)
	blog := siteTable("blog", page(t, "blog"))
	edges := []*edgetest.Edge{w.a, w.b, edgetest.Start(t, w.network.Network, "edge-c")}
	var machines []*upMachine
	for _, e := range edges {
		machines = append(machines, newUpMachine(t, edgeTable("edge", e)+blog, "home"))
	}
	first := machines[0]
	machines[1].content, machines[2].content = first.content, first.content // or the status would report different settings
	first.run("--hops", "2")
	home := destinationIn(first.dir)
	visitor := ct.Must(w.hosting.Open(t.Context(), onelease.Opening{}))
	defer visitor.Close()
	awaitVisit(t, visitor.Host(), home)
	first.process.stop()

	before := first.view
	first.runInCluster("--hops", "2")
	if got, want := first.view.Sites[0].Destination+first.view.Sites[1].Destination, before.Sites[0].Destination+before.Sites[1].Destination; got != want {
		t.Fatalf("addresses after the conversion = %s, want %s", got, want)
	}
	if !regexp.MustCompile(`^m-[0-9a-f]{6}$`).MatchString(first.view.Machine) {
		t.Errorf("default name = %q, want a random one", first.view.Machine)
	}
	ct.Await(t, "the visitor's session to be resumed", func() bool { return strings.Contains(first.metrics(), "\nonelease_backend_sessions 1\n") })
	awaitVisit(t, visitor.Host(), home)
	if policy := do(t, "cluster", "policy", "show", "--dir", first.dir, "--destination", "blog", "--json"); !strings.Contains(policy, `"hops": 2`) {
		t.Errorf("policy of blog = %s, want 2 hops", policy)
	}

	token := first.invite(2)
	machines[1].runInCluster("--hops", "2", "--join", token, "--name", "two")
	machines[2].runInCluster("--hops", "2", "--join", token, "--passphrase-file", secretFile(t, "a long passphrase of the third machine"))
	fails(t, exitUsage, []string{"was used"}, "", "up", "--dir", t.TempDir(), "--config", first.file, "--cluster", testkit.ReserveAddr(t), "--join", token)
	if got := machines[1].view.Sites[1].Destination; got != before.Sites[1].Destination {
		t.Errorf("address of blog on the second machine = %s, want %s", got, before.Sites[1].Destination)
	}
	if _, err := os.Stat(filepath.Join(machines[2].dir, onelease.KeysFile)); err == nil {
		t.Error("a machine with a passphrase stores its keys unencrypted")
	}
	awaitStatus(t, first.dir, "two", "1 more failure")
	ct.Await(t, "status --check to pass", func() bool { return try(t, "", "status", "--dir", machines[1].dir, "--check").code == 0 })
	w.awaitPages(destinationIn(first.dir, "sites", "blog"), "blog")

	for _, m := range machines[:2] {
		name := m.view.Machine
		m.process.kill()
		awaitVisit(t, visitor.Host(), home)
		w.awaitPages(home, "home")
		awaitStatus(t, machines[2].dir, "up is ready", "[!] machines: ", name)
		m.runInCluster("--hops", "2", "--join", "a token that is no longer needed")
		if m.view.Machine != name {
			t.Errorf("name after a restart = %q, want %q", m.view.Machine, name)
		}
		awaitStatus(t, machines[2].dir, "1 more failure")
	}
	ct.Await(t, "a drain by the router's local name", func() bool {
		drain := try(t, "", "drain", "edge", "--dir", machines[1].dir)
		if strings.Contains(drain.stdout+drain.stderr, "downgrade") {
			t.Errorf("the first drain in a new cluster = %+v, want no warning about a downgrade", drain)
		}
		return drain.code == 0
	})
	awaitStatus(t, machines[1].dir, "drain two.edge")
}

// TestMachinesReload adds a site with a plugin to two machines, and replaces a router.
func TestMachinesReload(t *testing.T) {
	w := newEdgeWorld(t)
	one, two := newUpMachine(t, edgeTable("a", w.a), "one"), newUpMachine(t, edgeTable("b", w.b), "two")
	one.runInCluster("--name", "one")
	two.runInCluster("--name", "two", "--join", one.invite(1))
	awaitStatus(t, one.dir, "[!] settings: ")

	shop := strings.Replace(siteTable("shop", page(t, "shop")), `builtin = "site"`, fmt.Sprintf("name = \"site\"\npath = %q\nunmanaged-data = true", sitePlugin(t, "1.0")), 1)
	two.mustReload(two.tables + shop)
	dest := destinationIn(two.dir, "sites", "shop")
	w.awaitPages(dest, "shop")
	awaitStatus(t, two.dir, "[!] sites: ", "shop")
	one.mustReload(one.tables + shop)
	if got := one.site("shop").Destination; got != dest.Base32() {
		t.Errorf("address of shop on the other machine = %s, want %s", got, dest.Base32())
	}
	two.awaitPassed("sites")
	testkit.Until(t, "a reload reaches both machines", func() bool {
		return strings.Contains(try(t, "", "plugin", "reload", "shop/site", "--cluster", "--dir", one.dir).stdout, "on 2 backends")
	})

	two.mustReload(edgeTable("c", edgetest.Start(t, w.network.Network, "edge-c")))
	two.process.awaitLog("member=frontend-b")
	testkit.Until(t, "the status names the new router, and not the removed one", func() bool {
		status := try(t, "", "status", "--site", "main", "--dir", one.dir).stdout
		return strings.Contains(status, "two.c") && !strings.Contains(status, "two.b")
	})
	one.awaitPassed("machines")
	var removal runResult
	testkit.Until(t, "the removal succeeds", func() bool {
		removal = try(t, "", "cluster", "remove", "two", "--dir", one.dir)
		return removal.code == 0
	})
	if out := removal.stdout; !strings.HasPrefix(out, "Removed machine two. ") || strings.Count(out, "Removed") != 1 || !strings.Contains(out, "unencrypted") {
		t.Errorf("cluster remove printed %q, want one removal, and a warning about the keys", out)
	}
}

// TestSeparateNodesJoinMachines adds a balancer, a frontend and a backend to a machine's cluster.
func TestSeparateNodesJoinMachines(t *testing.T) {
	w := newEdgeWorld(t)
	passphrase := secretFile(t, "a long passphrase of the cluster")
	m, keys := newUpMachine(t, edgeTable("a", w.a), "machine"), keyFile(t)
	m.runInCluster("--keys", keys, "--passphrase-file", passphrase)
	join := func(role string, args ...string) (dir string) {
		dir, token := t.TempDir(), do(t, "cluster", "invite", "--dir", m.dir, "--role", role, "--name", "separate-"+role)
		do(t, append([]string{"cluster", "join", "--dir", dir, "--token-file", secretFile(t, token)}, args...)...)
		return dir
	}
	start(t, "balancer", "--dir", join("balancer", "--address", testkit.ReserveAddr(t)), "--passphrase-file", passphrase)
	start(t, "frontend", "--dir", join("frontend"), "--router", w.b.Dir, "--sam", "127.0.0.1:0")
	start(t, "backend", "--dir", join("backend"), "--sam", "127.0.0.1:0", "--builtin", "site", "--set", `site.root="`+page(t, "separate")+`"`)
	dest := ct.Must(i2p.ReadKeyFile(keys)).Destination
	w.awaitPages(dest, "machine", "separate")
	awaitStatus(t, m.dir, "separate-balancer", "separate-frontend", "[+] locked")
	fails(t, exitUsage, []string{"onelease up --cluster"}, "", "cluster", "join", "--dir", t.TempDir(), "--token-file", m.invite(1))
}

// TestUpClusterOnStockRouters converts a site with a drained router, and adds a machine whose
// backend learns the frontends from the leader.
func TestUpClusterOnStockRouters(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w := sitesOnStockRouters(t)
	one := newUpMachine(t, w.tables+w.extra, "one")
	one.run()
	testkit.Until(t, "the drain of router d is accepted", func() bool { return try(t, "", "drain", "d", "--dir", one.dir).code == 0 })
	one.process.stop()
	one.runInCluster("--name", "one")
	awaitStatus(t, one.dir, "up is ready", "drain one.d")

	one.mustReload(w.tables)
	one.process.awaitLog("member=frontend-d")
	two := newUpMachine(t, w.extra, "two")
	two.runInCluster("--name", "two", "--join", one.invite(1))
	awaitStatus(t, two.dir, "up is ready", "all-frontends: 2 of 2 up")
	missing := []string{"one", "two"}
	testkit.Until(t, "both backends have served a page", func() bool {
		got, _ := getAs(w.network.Remote(), one.view.Destination, "/")
		missing = slices.DeleteFunc(missing, func(page string) bool { return page == got })
		return len(missing) == 0
	})
}

func TestUpClusterRefused(t *testing.T) {
	t.Parallel()
	existing := testkit.SocketDir(t)
	testkit.Check(t, i2p.WriteKeyFile(filepath.Join(existing, onelease.KeysFile), testkit.Keys(t), i2p.KeyBinary))
	converted := filepath.Join(testkit.SocketDir(t), "site")
	address := testkit.ReserveAddr(t)
	p := start(t, "up", "--dir", converted, "--echo", "--router", "a=127.0.0.1:1", "--cluster", address, "--name", "east")
	p.awaitLog("machine started")
	frontendToken := secretFile(t, do(t, "cluster", "invite", "--dir", converted, "--role", "frontend", "--name", "f"))
	nodeToken := strings.TrimSpace(do(t, "cluster", "invite", "--dir", converted, "--role", "node"))
	p.stop()
	other := filepath.Join(testkit.SocketDir(t), "site")
	p = start(t, "up", "--dir", other, "--echo", "--router", "a=127.0.0.1:1", "--cluster", address)
	p.awaitLog("machine started")
	p.kill()
	if out, _ := combinedOutput(program(t, "cluster", "join", nodeToken)); !strings.Contains(string(out), "(a join token)") {
		t.Errorf("a token as an argument printed %.60q, want an error without it", out)
	}
	paths := strings.NewReplacer("NEW", filepath.Join(testkit.SocketDir(t), "new"), "EXISTING", existing, "CONVERTED", converted, "ADDRESS", address,
		"JUNK", secretFile(t, "junk"), "FRONTEND", frontendToken, "OTHER", other, "LITERAL", nodeToken, "NODE", secretFile(t, nodeToken))
	const up = "up --echo --router a=127.0.0.1:1 --dir "
	for command, want := range map[string]string{
		up + "NEW --join JUNK":                                      "--join requires --cluster",
		up + "NEW --name east":                                      "--name requires --cluster",
		up + "NEW --cluster 0.0.0.0:7660":                           "add --listen",
		up + "NEW --cluster ADDRESS --name a.b":                     "--name",
		up + "NEW --cluster ADDRESS --preset fast":                  "lan or wan",
		up + "NEW --cluster ADDRESS --replaces EXISTING":            "move the sites first",
		up + "NEW --cluster ADDRESS --inbound-variance 1":           "no variance",
		up + "NEW --cluster ADDRESS --inbound-length 2":             "one length",
		up + "NEW --cluster ADDRESS --join JUNK":                    "not a join token",
		up + "NEW --cluster ADDRESS --join FRONTEND":                "without --role",
		up + "EXISTING --cluster ADDRESS --join JUNK":               "already holds a site",
		up + "CONVERTED":                                            "add --cluster " + address,
		up + "CONVERTED --cluster ADDRESS --name west":              "cannot be renamed",
		up + "NEW --cluster ADDRESS --join LITERAL":                 "name of a file",
		up + "OTHER --cluster ADDRESS --join NODE":                  "another cluster",
		"cluster join --dir NEW --token-file LITERAL":               "name of a file",
		"cluster invite --dir NEW --role node --name x":             "onelease up --name",
		"cluster invite --dir NEW --role node --uses 9":             "want 1 to 8",
		"cluster invite --dir NEW --role backend --name x --uses 2": "only a token for machines",
	} {
		fails(t, exitUsage, []string{want}, "", strings.Fields(paths.Replace(command))...)
	}
	if _, err := nodedir.Read(existing); err == nil {
		t.Error("a refused join has changed the directory")
	}
}
