// Package hacluster tests run.sh.
package hacluster

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
)

// ports is the number of consecutive ports that the script uses, starting at PORT.
const ports = 4

// TestRun checks that the unmodified script succeeds and leaves no files or processes behind.
func TestRun(t *testing.T) {
	switches.SkipUnlessLong(t)
	for _, tool := range []string{"bash", "curl"} {
		_, err := exec.LookPath(tool)
		switch {
		case err == nil:
		case switches.On(switches.Tools):
			t.Fatalf("install %s: %v", tool, err)
		default:
			t.Skipf("the script needs %s: %v", tool, err)
		}
	}
	onelease := programs.Build(t, "cmd/onelease")
	out, err := runScript(t, onelease)
	if err != nil && bytes.Contains(out, []byte(syscall.EADDRINUSE.Error())) {
		t.Log("another program has taken a port; trying others")
		_, err = runScript(t, onelease)
	}
	if err != nil {
		t.Errorf("run.sh failed: %v", err)
	}
}

// runScript runs the script on free ports, logs and returns its output, and checks that it leaves nothing behind.
func runScript(t *testing.T, onelease string) ([]byte, error) {
	tmp := t.TempDir()
	script := exec.Command("bash", "run.sh")
	script.Env = append(os.Environ(), "ONELEASE="+onelease, "TMPDIR="+tmp, "PORT="+strconv.Itoa(freePorts(t)))
	script.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var out bytes.Buffer
	script.Stdout, script.Stderr = &out, &out
	began := time.Now()
	if err := script.Start(); err != nil {
		t.Fatal(err)
	}
	timeout := time.AfterFunc(8*time.Minute, func() { script.Process.Signal(syscall.SIGTERM) })
	defer timeout.Stop()
	result := script.Wait()
	t.Logf("%v\n%s", time.Since(began).Round(time.Millisecond), out.Bytes())
	if err := syscall.Kill(-script.Process.Pid, 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("signalling the script's process group = %v, want ESRCH (no processes left)", err)
		syscall.Kill(-script.Process.Pid, syscall.SIGKILL)
	}
	if left, err := os.ReadDir(tmp); len(left) > 0 || err != nil {
		t.Errorf("files left in TMPDIR = %v, %v; want none", left, err)
	}
	return out.Bytes(), result
}

// freePorts returns the first port of a range that is currently free and lies below the kernel's
// ephemeral ports.
func freePorts(t *testing.T) int {
	t.Helper()
	for first := 12000 + rand.IntN(5000); first < 30000; first += ports {
		if allFree(first) {
			return first
		}
	}
	t.Fatal("no free ports")
	return 0
}

func allFree(first int) bool {
	for port := first; port < first+ports; port++ {
		ln, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
		if err != nil {
			return false
		}
		ln.Close()
	}
	return true
}
