package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// keepVisiting fetches pages until the test ends. The returned function waits for three more.
func (w *edgeWorld) keepVisiting(dest i2p.Destination) (awaitPages func()) {
	visitor := ct.Must(w.hosting.Open(w.Context(), onelease.Opening{}))
	ctx, cancel := context.WithCancel(w.Context())
	var served atomic.Int64
	var visiting sync.WaitGroup
	visiting.Go(func() {
		for retry.Sleep(ctx, 200*time.Millisecond) {
			if _, err := ct.Get(visitor.Host(), dest, 10*time.Second); err == nil {
				served.Add(1)
			}
		}
	})
	w.Cleanup(func() {
		cancel()
		visitor.Close()
		visiting.Wait()
	})
	return func() {
		w.Helper()
		enough := served.Load() + 3
		ct.Await(w.T, "the returning visitor to get pages", func() bool { return served.Load() >= enough })
	}
}

// threeMachines starts machines m1 to m3 with one command, which names a key file that only the first
// has.
func (w *edgeWorld) threeMachines() (machines []*upMachine, dest i2p.Destination) {
	content, keys := page(w.T, "home"), keyFile(w.T)
	prepare := func(name string) *upMachine {
		m := newUpMachine(w.T, fmt.Sprintf("keys = %q\n", keys)+edgeTable("edge", edgetest.Start(w.T, w.network.Network, "edge-"+name)), "")
		m.content = content
		return m
	}
	add := func(name string, via *upMachine) *upMachine {
		m := prepare(name)
		m.runInCluster("--name", name, "--join", via.invite(1))
		return m
	}
	first := prepare("m1")
	first.runInCluster("--name", "m1")
	dest = ct.Must(i2p.ReadKeyFile(keys)).Destination
	testkit.Check(w.T, os.Rename(keys, filepath.Join(first.dir, onelease.KeysFile)))
	machines = []*upMachine{first, add("m2", first), add("m3", first)}
	awaitStatus(w.T, first.dir, "up is ready", "1 more failure", "[+] machines: 3 of 3 up", "(this machine)")
	return machines, dest
}

// TestRecipeAfterLosingTwo recovers the last of three machines. test/faults has the other recipes.
func TestRecipeAfterLosingTwo(t *testing.T) {
	w := newEdgeWorld(t)
	machines, dest := w.threeMachines()
	survivor := machines[2]
	w.keepVisiting(dest)()
	machines[0].process.kill()
	awaitStatus(t, survivor.dir, "[+] majority", "m1 is down")
	fails(t, exitFailed, []string{"would split the cluster"}, "", "cluster", "recover", "--dir", machines[0].dir)
	machines[1].process.kill()
	awaitStatus(t, survivor.dir, "[-] majority: no majority", "Leader       none")
	testkit.Until(t, "the JSON names no leader", func() bool {
		text := try(t, "", "status", "--dir", survivor.dir, "--json").stdout
		return strings.Contains(text, `"leader_address": ""`) && !strings.Contains(text, `"in_office": true`)
	})
	survivor.process.stop()
	recovered := time.Now()
	if out := do(t, "cluster", "recover", "--dir", survivor.dir); !strings.Contains(out, "onelease up --dir") {
		t.Errorf("recover printed %q, want onelease up as the next step", out)
	}
	survivor.runInCluster()
	awaitStatus(t, survivor.dir, "[!] machines: 1 of 3 up", "[!] returning-visitors: ")
	for _, name := range []string{"m1", "m2"} {
		awaitCommand(t, 0, nil, "cluster", "remove", name, "--dir", survivor.dir)
	}
	awaitStatus(t, survivor.dir, "up is ready", "[+] machines: 1 of 1 up")
	w.awaitPages(dest, "home")

	// The lost machines may have appointed further owners, whose nonces must not recur.
	_, epoch, _ := strings.Cut(do(t, "status", "--dir", survivor.dir), "key epoch ")
	var owner int64
	if _, err := fmt.Sscanf(epoch, "%d,", &owner); err != nil || owner < recovered.Unix() {
		t.Errorf("owner's number = %d, %v; want it to continue from the time of the recovery, %d", owner, err, recovered.Unix())
	}
}

// TestWitness follows docs/cluster.md: two machines and a third voter without keys, site or router.
func TestWitness(t *testing.T) {
	w := newEdgeWorld(t)
	prepare := func(name string) *upMachine {
		return newUpMachine(t, edgeTable("edge", edgetest.Start(t, w.network.Network, "edge-"+name)), "home")
	}
	east, west := prepare("east"), prepare("west")
	west.content = east.content
	east.runInCluster("--name", "east")
	awaitStatus(t, east.dir, "up is ready", "[+] destinations") // so that a LeaseSet has only its leases
	west.runInCluster("--name", "west", "--join", east.invite(1))
	awaitCommand(t, 0, []string{"only east votes", "west will vote"}, "status", "--dir", west.dir, "--check")
	fails(t, exitFailed, []string{"needs a cluster with three voters"}, "", "status", "--dir", west.dir, "--wait-reboot")

	dir := filepath.Join(testkit.SocketDir(t), "witness")
	token := testkit.TempFile(t, "token", do(t, "cluster", "invite", "--dir", east.dir, "--role", "balancer", "--name", "witness"), 0o600)
	do(t, "cluster", "join", "--dir", dir, "--token-file", token, "--address", testkit.ReserveAddr(t))
	start(t, "balancer", "--dir", dir)
	for _, dir := range []string{east.dir, west.dir, dir} {
		awaitCommand(t, 0, []string{"1 more failure"}, "status", "--dir", dir, "--check")
	}
	awaitCommand(t, 0, []string{"only votes"}, "status", "--admin", "unix:"+backendprocess.ControlPath(dir), "--check")
	testkit.GrowLimit(t, 5*time.Second, func(limit time.Duration) error {
		r := try(t, "", "status", "--dir", west.dir, "--wait-reboot", "--timeout", limit.String())
		if r.code != exitFailed || !strings.Contains(r.stderr, "before a planned reboot") {
			return fmt.Errorf("--wait-reboot in a new cluster = %+v, want a failure that gives the time", r)
		}
		return nil
	})

	dest := destinationIn(east.dir)
	east.process.kill()
	awaitStatus(t, west.dir, "up is ready", "east is down", "balancer west leads")
	w.awaitPages(dest, "home")
}

// TestClonedEdge gives two machines edges with one identity.
func TestClonedEdge(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	table := fmt.Sprintf("[[own-router]]\nname = \"a\"\nedge = %q\n", idleEdge(t, "XR"))
	one, two := newUpMachine(t, table, "page"), newUpMachine(t, table, "page")
	one.runInCluster("--name", "one")
	two.runInCluster("--name", "two", "--join", one.invite(1))
	awaitStatus(t, one.dir, "router two.a is stopped, because its i2pd has the same identity as that of one.a")
}

// TestTunnelSettingsInForce checks that a site's settings reach a policy that has none, and that no
// policy shortens the machine's tunnels.
func TestTunnelSettingsInForce(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("a", w.a), "home")
	m.runInCluster()
	do(t, "cluster", "destination", "add", "shop", "--keys", keyFile(t), "--dir", m.dir)
	m.mustReload(m.tables + strings.Replace(siteTable("shop", page(t, "shop")), "[[site.service]]", "hops = 4\n[[site.service]]", 1))
	awaitCommand(t, 0, []string{`"hops": 4`}, "cluster", "policy", "show", "--destination", "shop", "--dir", m.dir, "--json")

	do(t, "cluster", "policy", "set", "--hops", "1", "--dir", m.dir)
	m.awaitSettings("this machine keeps 3 hops")
}

func (m *upMachine) awaitSettings(text string) {
	m.t.Helper()
	ct.Await(m.t, "the status to say "+text, func() bool {
		status := try(m.t, "", "status", "--dir", m.dir, "--json").stdout
		return strings.Contains(status, text) && strings.Contains(status, `"tunnel_settings"`)
	})
}

func TestTokenFileIsPrivate(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	file := ct.Must(os.OpenFile(filepath.Join(t.TempDir(), "token"), os.O_CREATE|os.O_WRONLY, 0o644))
	defer file.Close()
	testkit.Check(t, file.Chmod(0o644))
	cmd := program(t, "cluster", "invite", "--dir", s.nodeDir("b1"), "--role", "node")
	cmd.Stdout = file
	testkit.Check(t, cmd.Run())
	if info := ct.Must(file.Stat()); info.Mode().Perm() != 0o600 || info.Size() == 0 {
		t.Errorf("token file has mode %v and %d bytes, want a token with mode 0600", info.Mode(), info.Size())
	}
}
