//go:build linux

package i2pd

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestSweepSparesLiveRuns(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	live, err := newRunDir()
	if err != nil {
		t.Fatal(err)
	}
	dead, err := newRunDir()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dead.path, "network-1"), 0o700); err != nil {
		t.Fatal(err)
	}
	dead.lock.Close() // as the kernel does when the owner dies
	removeStaleRunDirs(os.TempDir())
	if _, err := os.Stat(live.path); err != nil {
		t.Errorf("sweep removed the directory of a live run: %v", err)
	}
	if _, err := os.Stat(dead.path); err == nil {
		t.Error("sweep left the directory of a dead run")
	}
	live.remove()
	if _, err := os.Stat(live.path); err == nil {
		t.Error("directory exists after remove")
	}
}

// envVictim makes TestVictim act as a test that is killed while its routers are running.
const envVictim = "ONELEASE_CHILD_VICTIM"

const victimReady = "victim: routers running"

func TestVictim(t *testing.T) {
	if os.Getenv(envVictim) == "" {
		return // runs only as a child of TestKilledRunLeavesNothing
	}
	n, err := newNetwork(Config{Routers: 5, Floodfills: 5})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.forEachRouter((*Router).Start); err != nil {
		t.Fatal(err)
	}
	os.Stdout.WriteString(victimReady + "\n")
	<-t.Context().Done() // blocks until the process is killed
}

// TestKilledRunLeavesNothing checks that a killed run leaves no processes or files behind. The run
// is a child process with its own namespaces. It receives SIGKILL, which prevents any cleanup, or
// SIGINT, as with Ctrl-C, or only its parent is killed, as when "go test" is killed.
func TestKilledRunLeavesNothing(t *testing.T) {
	Require(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	shell := []string{"sh", "-c", `"$0" "$@"; exit`, self} // two commands, because sh would exec a single one
	noCleanup := func(string) {}
	t.Run("killed", func(t *testing.T) { killRun(t, os.Kill, removeStaleRunDirs, self) }) // the next run would call sweep
	t.Run("interrupt", func(t *testing.T) { killRun(t, os.Interrupt, noCleanup, self) })
	t.Run("parent killed", func(t *testing.T) { killRun(t, os.Kill, noCleanup, shell...) })
}

// killRun sends the signal to a command that runs TestVictim, and waits until its processes and
// files are gone. It calls cleanUp before each check.
func killRun(t *testing.T, signal os.Signal, cleanUp func(tmp string), command ...string) {
	tmp := t.TempDir()
	run := startVictim(t, tmp, command)
	if len(processesWith(t, tmp)) < 5 {
		t.Fatal("fewer than 5 router processes are running before the signal")
	}
	if err := run.Process.Signal(signal); err != nil {
		t.Fatal(err)
	}
	_ = run.Wait() // fails, because the process was killed
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		cleanUp(tmp)
		left := leftovers(t, tmp)
		if len(left) == 0 {
			return
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			t.Fatalf("processes and files left after a minute: %q", left)
		}
	}
}

// leftovers returns the command lines and file names that remain from a run.
func leftovers(t *testing.T, tmp string) []string {
	t.Helper()
	left := processesWith(t, tmp)
	files, _ := os.ReadDir(tmp)
	for _, f := range files {
		left = append(left, f.Name())
	}
	return left
}

// startVictim runs TestVictim in a new process with its files under tmp, and waits until its
// routers are running.
func startVictim(t *testing.T, tmp string, command []string) *exec.Cmd {
	t.Helper()
	run := exec.Command(command[0], append(command[1:], "-test.run=^TestVictim$", "-test.v")...)
	run.Env = append(os.Environ(), envVictim+"=1", envInside+"=", "TMPDIR="+tmp)
	out, err := run.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := run.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = run.Process.Kill() })
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		if lines.Text() == victimReady {
			return run
		}
	}
	t.Fatal("child process exited before its routers were running")
	return nil
}

// processesWith returns the command lines of all processes that contain word.
func processesWith(t *testing.T, word string) (found []string) {
	t.Helper()
	paths, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		line, _ := os.ReadFile(path) // the process may already have exited
		if strings.Contains(string(line), word) {
			found = append(found, strings.ReplaceAll(string(line), "\x00", " "))
		}
	}
	return found
}
