package backend

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// startDoomedProbe runs a probe with a command that the kernel kills when this process exits, as a host does.
// It returns the probe's value of killWait.
func startDoomedProbe(t *testing.T, cmd *exec.Cmd) (*fakeHost, string) {
	runtime.LockOSThread() // the kill is tied to this thread
	t.Cleanup(runtime.UnlockOSThread)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	h := startPluginCommand(t, "probe", cmd)
	if err := h.begin(""); err != nil {
		t.Fatalf("%v; log: %s", err, h.log)
	}
	return h, h.command(receiveWithin(t, "the port is open", h.opened), "killwait")
}

// TestPluginAwaitsItsKill checks that a service does not begin to save while a kill may be on its way.
func TestPluginAwaitsItsKill(t *testing.T) {
	t.Parallel()
	h, _ := startDoomedProbe(t, exec.Command("/bin/sh", "-c", `exec "$0"`, os.Args[0]))
	disconnected := time.Now()
	h.cancel()
	h.exit()
	if took := time.Since(disconnected); took < time.Second {
		t.Errorf("the service stopped after %v, want it to wait a second", took)
	}
}

// TestWrappedPluginSavesAtOnce has a script that does not use exec, so that the kill reaches only the script. If the
// plugin waited, a restarted host could start its successor on the old data.
func TestWrappedPluginSavesAtOnce(t *testing.T) {
	t.Parallel()
	h, wait := startDoomedProbe(t, exec.Command("/bin/sh", "-c", `"$0"; exit $?`, os.Args[0]))
	if wait != "0s" {
		t.Errorf("the plugin would wait for %s, want 0s", wait)
	}
	h.cancel()
	h.exit()
}
