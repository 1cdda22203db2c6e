package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestMachineOutlivesItsServices restarts a machine whose directory and plugin are missing.
func TestMachineOutlivesItsServices(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("edge", w.a), "home")
	path, good := filepath.Join(t.TempDir(), "app"), sitePlugin(t, "1.0")
	flags := []string{"--plugin", path, "--set", "app.port=81", "--set", "app.root=" + strconv.Quote(page(t, "app"))}
	putProgram(t, good, path)
	m.runInCluster(flags...)
	m.awaitPassed("service app")
	m.process.stop()

	testkit.Check(t, os.Remove(path))
	testkit.Check(t, os.Rename(m.content, m.content+".away"))
	m.runInCluster(flags...)
	m.awaitPassed("routers")
	status := try(t, "", "status", "--dir", m.dir).stdout
	for _, want := range []string{"service site: cannot start", "service app: cannot start"} {
		if !strings.Contains(status, want) {
			t.Errorf("status lacks %q:\n%s", want, status)
		}
	}

	putProgram(t, good, path)
	testkit.Check(t, os.Rename(m.content+".away", m.content))
	m.awaitPassed("service app")
	w.awaitPages(destinationIn(m.dir), "home")
}
