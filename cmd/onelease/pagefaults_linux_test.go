package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// The longest names that are allowed, of the widest letters.
var (
	longSite    = strings.Repeat("w", 59)
	longMachine = strings.Repeat("m", 24)
)

// shopTable is the same on all machines, but each has its own target, in its working directory.
const shopTable = `
[[site]]
name = "shop"
[[site.service]]
builtin = "proxy"
settings = { target = "unix:/proc/self/cwd/shop.sock" }
`

// TestPageOfAMachine has a browser follow a single machine through its faults.
func TestPageOfAMachine(t *testing.T) {
	chromium := needChromium(t)
	w := &shopWorld{edgeWorld: newEdgeWorld(t), content: page(t, "home"), machines: map[string]*shopMachine{}}
	w.add("single")
	runBrowser(t, "machine.mjs", map[string]any{"chromium": chromium, "longSite": longSite, "machines": w.machines}, w.act)
}

// TestPageOfACluster has a browser follow three machines through their faults.
func TestPageOfACluster(t *testing.T) {
	chromium := needChromium(t)
	w := &shopWorld{edgeWorld: newEdgeWorld(t), content: page(t, "home"), machines: map[string]*shopMachine{}}
	first := w.add(longMachine, "--cluster", testkit.ReserveAddr(t), "--name", longMachine)
	for _, name := range []string{"north", "west"} {
		w.add(name, "--cluster", testkit.ReserveAddr(t), "--name", name, "--join", first.machine.invite(1))
	}
	awaitStatus(t, first.machine.dir, "3 of 3 voters are up")
	runBrowser(t, "cluster.mjs", map[string]any{"chromium": chromium, "machines": w.machines}, w.act)
}

// A shopWorld has machines with the sites main and shop.
type shopWorld struct {
	*edgeWorld
	content  string // of main
	machines map[string]*shopMachine
}

// A shopMachine is a machine of a shopWorld. The scripts get its exported fields.
type shopMachine struct {
	URL   string `json:"url"`
	Token string `json:"token"`

	machine *upMachine
	args    []string
	target  *http.Server // nil while it is stopped
}

func (w *shopWorld) add(name string, args ...string) *shopMachine {
	edge := edgetest.Start(w.T, w.network.Network, "edge-"+name)
	address := testkit.ReserveAddr(w.T)
	m := &shopMachine{
		URL:     "http://" + address + "/",
		machine: newUpMachine(w.T, edgeTable("edge", edge)+shopTable, ""),
		args:    append(args, "--admin", address),
	}
	m.machine.content = w.content
	m.machine.workDir = testkit.SocketDir(w.T)
	w.machines[name] = m

	m.startTarget()
	w.Cleanup(m.stopTarget)
	m.machine.run(m.args...)
	awaitStatus(w.T, m.machine.dir, "Status page")
	m.Token = testkit.Must(admin.ReadToken(m.tokenFile()))
	return m
}

func (m *shopMachine) tokenFile() string { return filepath.Join(m.machine.dir, admin.TokenFile) }

func (m *shopMachine) startTarget() {
	ln := testkit.Must(net.Listen("unix", filepath.Join(m.machine.workDir, "shop.sock")))
	target := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "shop") })}
	go func() { _ = target.Serve(ln) }() // returns when it is closed
	m.target = target
}

func (m *shopMachine) stopTarget() {
	if m.target != nil {
		m.target.Close()
	}
	m.target = nil
}

// visit returns the page that a new visitor gets from shop.
func (w *shopWorld) visit(m *shopMachine) (text string) {
	visitor := ct.Must(w.hosting.Open(w.Context(), onelease.Opening{}))
	defer visitor.Close()

	ct.Await(w.T, "a response of shop", func() bool {
		var err error
		text, err = ct.GetByName(visitor.Host(), m.machine.site("shop").Destination, 15*time.Second)
		return err == nil
	})
	return text
}

// act carries out a script's request, whose first argument names a machine.
func (w *shopWorld) act(action string, args []string) any {
	m := w.machines[args[0]]
	up := m.machine
	switch action {
	case "status":
		return try(w.T, "", append([]string{"status", "--dir", up.dir}, args[1:]...)...).stdout
	case "visit":
		return w.visit(m)
	case "stop-target":
		m.stopTarget()
		if len(w.machines) == 1 { // it checks its target only after a visitor's failure
			w.visit(m)
		}
	case "start-target":
		m.startTarget()
	case "add-site":
		up.mustReload(up.tables + siteTable(longSite, w.content))
	case "remove-site":
		up.mustReload(up.tables)
	case "keep-main":
		up.mustReload(strings.TrimSuffix(up.tables, shopTable))
	case "freeze":
		testkit.Check(w.T, up.process.cmd.Process.Signal(syscall.SIGSTOP))
	case "thaw":
		testkit.Check(w.T, up.process.cmd.Process.Signal(syscall.SIGCONT))
	case "kill":
		up.process.kill()
	case "restart":
		up.run(m.args...)
	case "restart-with-new-token":
		up.process.kill()
		testkit.Check(w.T, os.Remove(m.tokenFile()))
		up.run(m.args...)
	default:
		panic(fmt.Sprint("the script requests the unknown action ", action))
	}
	return nil
}
