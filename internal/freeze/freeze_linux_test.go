package freeze

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// start runs a script in its own session and directory.
func start(t *testing.T, script string) (pid int, dir string) {
	cmd := exec.Command("sh", "-c", script)
	cmd.Dir = t.TempDir()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	testkit.Check(t, cmd.Start())
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may have exited
		_ = cmd.Wait()
		testkit.Until(t, "the session has ended", func() bool { return !hasRunningMember(cmd.Process.Pid) })
	})
	return cmd.Process.Pid, cmd.Dir
}

func isRunning(pid int) bool { return !testkit.Must(hasStopped(pid)) }

func hasRunningMember(leader int) bool {
	return slices.ContainsFunc(testkit.Must(sessionMembers([]int{leader})), isRunning)
}

func sizeOf(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

func TestAllWritersStopAndContinue(t *testing.T) {
	pid, dir := start(t, `
		write() { while :; do /bin/echo >>$1; done; }
		(write orphan &)
		(write grandchild & wait) &
		write parent`)

	for range 20 {
		thaw := testkit.Must(Families(t.Context(), pid))
		if hasRunningMember(pid) {
			t.Error("a process runs during the freeze")
		}
		sizes := map[string]int64{}
		for _, name := range []string{"parent", "grandchild", "orphan"} {
			sizes[name] = sizeOf(filepath.Join(dir, name))
		}

		thaw()
		for name, size := range sizes {
			testkit.Until(t, name+" writes again", func() bool { return sizeOf(filepath.Join(dir, name)) > size })
		}
	}
}

func TestParentsStopFirst(t *testing.T) {
	pid, _ := start(t, "(sleep 1000 & wait) & wait")
	testkit.Until(t, "all have started", func() bool { return len(testkit.Must(sessionMembers([]int{pid}))) == 3 })

	f := &freezer{ctx: t.Context(), seen: map[int]bool{}}
	defer f.thaw()
	testkit.Check(t, f.pass([]int{pid}))
	wantParent := os.Getpid()
	for _, process := range f.stopped {
		if _, parent, _ := readStat(procDir(process.Pid)); parent != wantParent {
			t.Errorf("the parent of %d is %d, want the previous process, %d", process.Pid, parent, wantParent)
		}
		wantParent = process.Pid
	}
}

func TestOthersAreLeftAlone(t *testing.T) {
	stranger, _ := start(t, "exec sleep 1000")
	paused, _ := start(t, "kill -STOP $$")
	testkit.Until(t, "it has stopped itself", func() bool { return !isRunning(paused) })

	thaw := testkit.Must(Families(t.Context(), paused))
	if !isRunning(stranger) {
		t.Error("a process of another session has been stopped")
	}
	thaw()
	if isRunning(paused) {
		t.Error("a process that was stopped before has been continued")
	}
}

func TestErrorLeavesNothingStopped(t *testing.T) {
	pid, _ := start(t, "exec sleep 1000")
	if _, err := Families(t.Context(), pid, 0); !errors.Is(err, os.ErrInvalid) {
		t.Errorf("error for the ID 0 = %v, want ErrInvalid", err)
	}
	if !isRunning(pid) {
		t.Errorf("process %d is still stopped", pid)
	}
}
