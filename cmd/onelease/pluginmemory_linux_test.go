package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

const (
	// largestProgram is the most that a revision accepts, in bytes.
	largestProgram = 256 << 20
	// memoryCap is the memory that each process may allocate, in bytes. A copy of the program does not fit.
	memoryCap = 192 << 20
)

// capped returns a command that runs onelease under the memoryCap. Threads' stacks count too, so they are small.
func capped(t *testing.T, args ...string) *exec.Cmd {
	if info, _ := debug.ReadBuildInfo(); slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("the race detector needs more memory than the cap")
	}

	cmd := program(t, args...)
	script := fmt.Sprintf(`ulimit -s 512 && ulimit -d %d && exec "$@"`, memoryCap>>10)
	cmd.Path = "/bin/sh"
	cmd.Args = append([]string{"sh", "-c", script, "sh"}, cmd.Args...)
	return cmd
}

func doCapped(t *testing.T, args ...string) {
	t.Helper()
	if out, err := combinedOutput(capped(t, args...)); err != nil {
		t.Fatalf("onelease %q: %v: %.2000s", args, err, out)
	}
}

// startCapped starts a machine with its file.
func (m *upMachine) startCapped(args ...string) {
	process := startCommand(m.t, capped(m.t, append([]string{"up", "--dir", m.dir, "--config", m.file, "--drain-limit", "2s"}, args...)...))
	m.process = process
	m.t.Cleanup(func() {
		if m.t.Failed() {
			m.t.Logf("log of %s:\n%s", m.address, process.log())
		}
	})
}

// awaitVersion waits until the machine's only plugin runs in a version.
func (m *upMachine) awaitVersion(version string) {
	m.t.Helper()
	awaitStatus(m.t, m.dir, "up is ready")
	testkit.Until(m.t, "version "+version+" runs", func() bool {
		instances := m.report().Status.Backend.Services[0].Instances
		return len(instances) == 1 && instances[0].Version == version
	})
	m.t.Logf("version %s: peak memory = %d MB", version, m.memory("VmHWM"))
}

// largestPlugin returns a script that is padded after its last command.
func largestPlugin(t *testing.T, version string) string {
	path := sitePlugin(t, version)
	syscall.ForkLock.RLock() // see try
	defer syscall.ForkLock.RUnlock()
	testkit.Check(t, os.Truncate(path, largestProgram))
	return path
}

func TestLargestPluginIsDeployedUnderAMemoryCap(t *testing.T) {
	w := newEdgeWorld(t)
	east, west := newUpMachine(t, edgeTable("edge", w.a), ""), newUpMachine(t, edgeTable("edge", w.b), "")
	run := func(m *upMachine, args ...string) {
		m.startCapped(append(args, "--follow-revisions", "--echo", "--cluster", m.address)...)
	}
	run(east)
	awaitStatus(t, east.dir, "up is ready")
	run(west, "--join", east.invite(1))
	awaitStatus(t, west.dir, "up is ready", "2 of 2 up")

	const service = "[[service]]\nname = 'web'\npath = %q\nunmanaged-data = true\nsettings = { root = %q }\n"
	for _, version := range []string{"1.0", "2.0"} {
		doCapped(t, east.applying(fmt.Sprintf(service, largestPlugin(t, version), east.content))...)
		west.awaitVersion(version)
	}
	doCapped(t, "apply", "--rollback", "--yes", "--dir", west.dir)
	west.awaitVersion("1.0")

	backup := filepath.Join(t.TempDir(), "backup")
	doCapped(t, encrypted(t, "backup", backup, "--dir", east.dir)...)
	east.awaitVersion("1.0")
	west.lose()
	east.lose()

	doCapped(t, encrypted(t, "restore", backup, "--dir", east.dir)...)
	run(east)
	east.awaitVersion("1.0")
}

func TestLargestPluginIsReloadedUnderAMemoryCap(t *testing.T) {
	w := newEdgeWorld(t)
	path, m := largestPlugin(t, "1.0"), newUpMachine(t, "", "")
	service := fmt.Sprintf("[[service]]\nname = 'web'\npath = %q\nsettings = { root = %q }\n", path, m.content)
	testkit.WriteFile(t, m.file, edgeTable("edge", w.a)+service, 0o644)
	m.startCapped()
	m.awaitVersion("1.0")

	testkit.Check(t, os.Rename(largestPlugin(t, "2.0"), path))
	doCapped(t, "plugin", "reload", "web", "--dir", m.dir)
	m.awaitVersion("2.0")

	doCapped(t, "plugin", "rollback", "web", "--dir", m.dir)
	m.awaitVersion("1.0")

	m.process.kill()
	m.startCapped()
	m.awaitVersion("1.0")
}
