package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
)

// TestAddRunsTheCopy checks that a program that needs a file beside it is refused when it is added.
func TestAddRunsTheCopy(t *testing.T) {
	dir := t.TempDir()
	testkit.Check(t, os.Symlink(sitePlugin(t, "1.0"), filepath.Join(dir, "neighbour")))
	syscall.ForkLock.RLock() // see try
	program := testkit.WriteFile(t, filepath.Join(dir, "program"), "#!/bin/sh\nexec \"${0%/*}/neighbour\"\n", 0o755)
	syscall.ForkLock.RUnlock()
	fails(t, exitFailed, []string{"must be one file"}, "", "plugin", "add", program, "--plugins", filepath.Join(dir, "plugins"))
}

// TestMachineOutlivesItsServices restarts a machine whose directory and plugin are missing.
func TestMachineOutlivesItsServices(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("edge", w.a), "home")
	plugins, good := filepath.Join(t.TempDir(), "plugins"), sitePlugin(t, "1.0")
	flags := []string{"--plugins", plugins, "--run", "app", "--set", "app.port=81", "--set", "app.root=" + strconv.Quote(page(t, "app"))}
	do(t, "plugin", "add", good, "--name", "app", "--plugins", plugins)
	m.runInCluster(flags...)
	m.awaitPassed("service app")
	m.process.stop()

	do(t, "plugin", "remove", "app", "--plugins", plugins)
	testkit.Check(t, os.Rename(m.content, m.content+".away"))
	m.runInCluster(flags...)
	m.awaitPassed("routers")
	status := try(t, "", "status", "--dir", m.dir).stdout
	for _, want := range []string{"service site: cannot start", "service app: cannot start"} {
		if !strings.Contains(status, want) {
			t.Errorf("status lacks %q:\n%s", want, status)
		}
	}

	do(t, "plugin", "add", good, "--name", "app", "--plugins", plugins)
	testkit.Check(t, os.Rename(m.content+".away", m.content))
	m.awaitPassed("service app")
	w.awaitPages(destinationIn(m.dir), "home")
}
