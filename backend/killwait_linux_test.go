package backend

import (
	"io"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/test/switches"
)

// startDoomedProbe runs a probe with a command that the kernel kills when this process exits, as a host does.
// It returns the probe's host and its port.
func startDoomedProbe(t *testing.T, cmd *exec.Cmd) (*fakeHost, *pluginpb.Open) {
	runtime.LockOSThread() // the kill is tied to this thread
	t.Cleanup(runtime.UnlockOSThread)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	h := startPluginCommand(t, "probe", cmd)
	if err := h.begin(""); err != nil {
		t.Fatalf("%v; log: %s", err, h.log)
	}
	return h, receiveWithin(t, "the port is open", h.opened)
}

// TestPluginAwaitsItsKill checks that a service does not begin to save while a kill may be on its way.
func TestPluginAwaitsItsKill(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	h, port := startDoomedProbe(t, exec.Command("/bin/sh", "-c", `exec "$0"`, os.Args[0]))
	idle := h.stream(port)
	disconnected := time.Now()
	h.cancel()
	io.Copy(io.Discard, idle) // until the service has stopped; the process takes longer to exit
	if took := time.Since(disconnected); took < time.Second {
		t.Errorf("the service stopped after %v, want it to wait a second", took)
	}
	h.exit()
}

// TestWrappedPluginSavesAtOnce has a script that does not use exec, so that the kill reaches only the script. If the
// plugin waited, a restarted host could start its successor on the old data.
func TestWrappedPluginSavesAtOnce(t *testing.T) {
	t.Parallel()
	h, port := startDoomedProbe(t, exec.Command("/bin/sh", "-c", `"$0"; exit $?`, os.Args[0]))
	if wait := h.command(port, "killwait"); wait != "0s" {
		t.Errorf("the plugin would wait for %s, want 0s", wait)
	}
	h.cancel()
	h.exit()
}
