package plugindata

import (
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/family"
	"github.com/onelease/onelease/test/testkit"
)

// startMarked runs a script that exits when its input is closed. isOrphan makes its mark that of an earlier Onelease.
func startMarked(t *testing.T, d *Store, script string, isOrphan bool) (cmd *exec.Cmd, input *os.File) {
	mark := testkit.Must(d.NewMark())
	defer mark.File.Close()
	reader, input, err := os.Pipe()
	testkit.Check(t, err)
	defer reader.Close()
	t.Cleanup(func() { input.Close() })

	f := family.New()
	cmd = f.Command(family.Limits{}, "/bin/sh", []string{"sh", "-c", script})
	cmd.ExtraFiles = []*os.File{mark.File, reader}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	testkit.Check(t, cmd.Start())
	f.Group = cmd.Process.Pid
	testkit.Check(t, mark.SetFamily(f))
	if isOrphan {
		testkit.Check(t, os.Rename(mark.File.Name(), d.path(markPrefix+"earlier")))
	}
	return cmd, input
}

func TestAwaitOrphans(t *testing.T) {
	for name, isHung := range map[string]bool{"saves": false, "hangs": true} {
		t.Run(name, func(t *testing.T) {
			d := Open(t.TempDir())
			cmd, input := startMarked(t, d, "cat <&4", true)
			testkit.Check(t, os.Mkdir(d.path(undoName), 0o700))
			if _, err := d.Restore(); err != errOrphan {
				t.Errorf("Restore beside an orphan = %v, want a refusal", err)
			}

			timeout := time.Duration(0)
			if !isHung {
				timeout = testkit.HangLimit
				time.AfterFunc(100*time.Millisecond, func() { input.Close() })
			}
			testkit.Check(t, d.AwaitOrphans(t.Context(), timeout, slog.New(slog.DiscardHandler)))

			wasKilled := cmd.Wait() != nil
			if record := d.UncleanStop(); wasKilled != isHung || strings.Contains(record, "outlived") != isHung {
				t.Errorf("killed = %v, and unclean stop = %q; want both only for a hang", wasKilled, record)
			}
			if marks := d.list(markPrefix); len(marks) > 0 {
				t.Errorf("marks = %v, want none", marks)
			}
		})
	}
}

func TestOwnProcessIsNoOrphan(t *testing.T) {
	d := Open(t.TempDir())
	cmd, input := startMarked(t, d, "cat <&4", false)
	if d.HasOrphans() {
		t.Error("HasOrphans = true for a process of this Onelease")
	}
	input.Close()
	cmd.Wait()
}

// TestDaemonOfAnOrphanIsStopped has lost the plugin too, so nothing else would signal its daemon.
func TestDaemonOfAnOrphanIsStopped(t *testing.T) {
	d := Open(t.TempDir())
	cmd, _ := startMarked(t, d, "setsid sh -c 'exec cat <&4 3<&-' &", true)
	cmd.Wait()
	if !d.HasOrphans() {
		t.Fatal("HasOrphans = false beside the daemon")
	}

	testkit.Check(t, d.AwaitOrphans(t.Context(), testkit.HangLimit, slog.New(slog.DiscardHandler)))
	if record := d.UncleanStop(); d.HasOrphans() || record != "" {
		t.Errorf("HasOrphans = %v, and unclean stop = %q; want neither", d.HasOrphans(), record)
	}
}

// TestReusedGroupIsNoOrphan has a mark that nobody holds, as after a reboot.
func TestReusedGroupIsNoOrphan(t *testing.T) {
	d := Open(t.TempDir())
	cmd, input := startMarked(t, d, "exec cat <&4 3<&-", true)
	testkit.WriteFile(t, d.path(markPrefix+"earlier"), family.Family{Group: cmd.Process.Pid, Mark: family.New().Mark}.String(), 0o600)
	testkit.Until(t, "the lock is free", func() bool { return !d.HasOrphans() })
	input.Close()
	testkit.Check(t, cmd.Wait())
}

func TestInterruptedStopLeavesNoOrphan(t *testing.T) {
	d := Open(t.TempDir())
	cmd, _ := startMarked(t, d, "cat <&4", false)
	d.InterruptStops()
	if err := cmd.Wait(); err == nil {
		t.Error("the process has exited normally, want a kill")
	}
}
