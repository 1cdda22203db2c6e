package backend

import (
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestSIGTERMUnderAnOlderHost has a host that confirms no report of the signal.
func TestSIGTERMUnderAnOlderHost(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	for name, test := range map[string]struct {
		hostStops bool
		exitCode  int
	}{
		"the host stops too": {true, 0},
		"kill":               {false, -1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, _ := startProbe(t, "")
			testkit.Check(t, h.cmd.Process.Signal(syscall.SIGTERM))
			if test.hostStops {
				time.Sleep(100 * time.Millisecond)
				h.drain(testkit.HangLimit)
			}
			if code := h.exit(); code != test.exitCode {
				t.Errorf("exit code = %d, want %d", code, test.exitCode)
			}
		})
	}
}

// TestChildrenDoNotIgnoreSIGTERM checks that a service can still end the programs that it starts.
func TestChildrenDoNotIgnoreSIGTERM(t *testing.T) {
	t.Parallel()
	h, port := startProbe(t, "")
	wantAll(t, h.command(port, "shell kill $$; echo survived"), "signal: terminated")
}
