package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestKeyFileBringsProtections moves a private site, and one with blocks, from the directory of
// "onelease up" into a cluster of separate roles.
func TestKeyFileBringsProtections(t *testing.T) {
	t.Parallel()
	old, dir := goldenfiles.Unpack(t, "0.5/private"), filepath.Join(testkit.SocketDir(t), "b1")
	keysIn := func(site string) string {
		path := filepath.Join(old, site, "destination.dat")
		testkit.Check(t, os.Chmod(path, 0o600))
		return path
	}

	identity := identityFile(t)
	create := []string{"cluster", "init", "--dir", dir, "--name", "b1", "--address", testkit.ReserveAddr(t), "--identity-file", identity, "--keys"}
	fails(t, exitUsage, []string{"would serve it to everybody"}, "", append(create, keysIn("sites/shop"))...)
	do(t, append(create, keysIn(""))...)
	balancer := start(t, "balancer", "--dir", dir, "--identity-file", identity)
	ct.Await(t, "the balancer to lead", func() bool { return strings.Contains(balancer.log(), "this balancer leads") })

	for _, name := range []string{"shop", "blog"} {
		do(t, "cluster", "destination", "add", name, "--dir", dir, "--keys", keysIn("sites/"+name))
	}
	clients := decode[clientsView](t, do(t, "client", "list", "--dir", dir, "--site", "shop", "--json")).Clients
	if strings.Join(clients, " ") != "alice carol" {
		t.Errorf("clients = %q, want alice and carol", clients)
	}
	const blocked = "ukeu3k5oycgaauneqgtnvselmt4yemvoilkln7jpvamvfx7dnkdq"
	if out := do(t, "visitors", "--dir", dir, "--site", "blog"); !strings.Contains(out, blocked) {
		t.Errorf("visitors printed:\n%s\nwant the blocked %s", out, blocked)
	}
}

// TestAllMachinesChangeTheirAddresses follows the remedy that the status names.
func TestAllMachinesChangeTheirAddresses(t *testing.T) {
	w := newEdgeWorld(t)
	east, west := newUpMachine(t, edgeTable("a", w.a), "east"), newUpMachine(t, edgeTable("b", w.b), "west")
	east.runInCluster()
	west.runInCluster("--join", east.invite(1))
	awaitStatus(t, west.dir, "machines: 2 of 2 up", "will vote once a third")
	do(t, "cluster", "promote", west.view.Machine, "--dir", east.dir)

	both := []*upMachine{east, west}
	var members []string
	for _, m := range both {
		m.process.stop()
		m.address = testkit.ReserveAddr(t)
		members = append(members, "--member", m.view.Machine+"="+m.address)
	}
	east.runInCluster()
	awaitStatus(t, east.dir, "its old address", "onelease cluster recover")
	east.process.stop()

	for _, m := range both {
		do(t, append([]string{"cluster", "recover", "--dir", m.dir}, members...)...)
	}
	for _, m := range both {
		m.runInCluster()
	}
	awaitStatus(t, west.dir, "up is ready", "machines: 2 of 2 up")
}
