package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// TestSoakApplyAtScale measures deployments to three processes: make bench-apply.
func TestSoakApplyAtScale(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") == "" {
		t.Skip("set ONELEASE_SOAK, or run make bench-apply")
	}
	w := newEdgeWorld(t)
	var machines []*upMachine
	for i, e := range []*edgetest.Edge{w.a, w.b, edgetest.Start(t, w.network.Network, "edge-c")} {
		m, args := newUpMachine(t, edgeTable("edge", e), "home"), []string{"--follow-revisions"}
		if i > 0 {
			args = append(args, "--join", machines[0].invite(1))
		}
		m.runInCluster(args...)
		machines = append(machines, m)
	}
	awaitStatus(t, machines[0].dir, "up is ready", "3 of 3 up")

	idle := map[*upMachine]int64{}
	for _, m := range machines {
		idle[m] = m.memory("VmRSS")
	}
	deploy := func(what, root string) time.Duration {
		cmd := program(t, machines[1].applying(fmt.Sprintf("[[service]]\nbuiltin = 'site'\nsettings = { root = %q }", root))...)
		began := time.Now()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("apply of %s: %v: %s", what, err, out)
		}
		took, command := time.Since(began), int64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)*1024/1e6

		var extra int64
		for _, m := range machines {
			extra = max(extra, m.memory("VmHWM")-idle[m])
		}
		t.Logf("%s: %v; the command took at most %d MB, and a machine %d MB more than when idle", what, took.Round(time.Second), command, extra)
		if max(command, extra) >= 200 {
			t.Errorf("%s took %d MB, want under 200", what, max(command, extra))
		}
		return took
	}

	root := randomFiles(t, 10_000, 2000)
	deploy("10,000 files", root)
	objects := func() int {
		return len(testkit.Must(os.ReadDir(filepath.Join(rollout.Dir(machines[2].dir), "objects"))))
	}
	before := objects()
	testkit.WriteFile(t, filepath.Join(root, "0", "0.html"), "changed", 0o644)
	if took := deploy("one file of 10,000", root); took >= 30*time.Second || objects() != before+3 {
		t.Errorf("one file took %v and %d objects, want under 30 s, and only the file, its listing and the manifest", took, objects()-before)
	}

	deploy("1 GB", randomFiles(t, 2, 500e6))
	deploy("100,000 files", randomFiles(t, 100_000, 200))
}

// memory returns a field of the process's status, in MB.
func (m *upMachine) memory(field string) int64 {
	status := testkit.Must(os.ReadFile(fmt.Sprintf("/proc/%d/status", m.process.cmd.Process.Pid)))
	kib := regexp.MustCompile(field + `:\s*(\d+)`).FindSubmatch(status)[1]
	return testkit.Must(strconv.ParseInt(string(kib), 10, 64)) * 1024 / 1e6
}

// randomFiles returns a directory of distinct files, a hundred in each subdirectory.
func randomFiles(t *testing.T, count int, size int64) string {
	root := t.TempDir()
	testkit.WriteFile(t, filepath.Join(root, "index.html"), "home", 0o644) // a revision must not lose the home page
	for i := range count {
		dir := filepath.Join(root, strconv.Itoa(i/100))
		testkit.Check(t, os.MkdirAll(dir, 0o755))
		path := testkit.WriteFile(t, filepath.Join(dir, fmt.Sprint(i, ".html")), fmt.Sprint("<p>", rand.Uint64()), 0o644)
		testkit.Check(t, os.Truncate(path, size))
	}
	return root
}
