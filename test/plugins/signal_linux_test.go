package plugins_test

import (
	"syscall"
	"testing"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestPythonReportsSIGTERM(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	needsPython(t)
	w := startFixture(t, plugin.Config{Name: "shout", Path: "../../examples/plugin-python/shout.py", NoTLS: true, StartLimit: testkit.HangLimit})
	w.exchange(70, "before")

	testkit.Check(t, syscall.Kill(w.supervisor.Stats().Instances[0].PID, syscall.SIGTERM))
	testkit.Until(t, "the old process has exited", func() bool { return !w.supervisor.Stats().LastExit.At.IsZero() })
	if exit := w.supervisor.Stats().LastExit; !exit.Planned {
		t.Errorf("exit = %+v, want a planned one", exit)
	}
	if got := w.exchange(70, "after"); got != "AFTER" {
		t.Errorf("reply of the new process = %q, want AFTER", got)
	}
}
