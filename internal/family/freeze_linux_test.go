package family

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func runs(pid int) bool { return !hasStopped(pid) }

func sizeOf(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

func TestAllWritersStopAndContinue(t *testing.T) {
	f, dir := startScript(t, `touch ready
		write() { while :; do /bin/echo >>$1; done; }
		(write orphan &)
		(setsid sh -c 'while :; do /bin/echo >>daemon; done' &)
		(write grandchild & wait) &
		write parent`)

	for range 20 {
		thaw := testkit.Must(Freeze(t.Context(), f))
		if slices.ContainsFunc(f.Members(), runs) {
			t.Error("a process runs during the freeze")
		}
		sizes := map[string]int64{}
		for _, name := range []string{"parent", "grandchild", "orphan", "daemon"} {
			sizes[name] = sizeOf(filepath.Join(dir, name))
		}
		thaw()

		for name, size := range sizes {
			testkit.Until(t, name+" writes again", func() bool { return sizeOf(filepath.Join(dir, name)) > size })
		}
	}
}

// TestParentSeesNoStoppedChild has a shell with job control, whose wait returns if its child is stopped.
func TestParentSeesNoStoppedChild(t *testing.T) {
	f, dir := startScript(t, `exec bash -c 'set -m; sleep 1000 & touch ready; wait $!; echo >noticed; sleep 1000' 2>/dev/null`)

	for range 50 {
		testkit.Must(Freeze(t.Context(), f))()
	}
	if sizeOf(filepath.Join(dir, "noticed")) > 0 {
		t.Error("the parent has seen its child stop")
	}
}

func TestOthersAreLeftAlone(t *testing.T) {
	stranger, _ := startScript(t, "touch ready; exec sleep 1000")
	paused, _ := startScript(t, "touch ready; kill -STOP $$")
	testkit.Until(t, "it has stopped itself", func() bool { return hasStopped(paused.Group) })

	thaw := testkit.Must(Freeze(t.Context(), paused))
	if !runs(stranger.Group) {
		t.Error("a process of another family has been stopped")
	}
	thaw()
	if runs(paused.Group) {
		t.Error("a process that was stopped before has been continued")
	}

	paused.Thaw()
	testkit.Until(t, "its exit after Thaw", func() bool { return len(paused.Members()) == 0 })
}

func TestErrorLeavesNothingStopped(t *testing.T) {
	f, _ := startScript(t, "touch ready; while :; do :; done")
	canceled, cancel := context.WithCancel(t.Context())
	cancel()

	testkit.Until(t, "a freeze that has to wait", func() bool {
		thaw, err := Freeze(canceled, f)
		if err == nil {
			thaw()
		}
		return err != nil
	})
	testkit.Until(t, "the process runs", func() bool { return runs(f.Group) })
}
