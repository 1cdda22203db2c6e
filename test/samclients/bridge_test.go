package samclients

import (
	"bytes"
	"context"
	"encoding/json"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
)

// timeout limits the run time of the clients, which run concurrently.
const timeout = 4 * time.Minute

// A bridgeAddrs holds the addresses of an "onelease demo --sam" process.
type bridgeAddrs struct {
	SAM []string `json:"sam"`
	UDP string   `json:"udp"`
}

// startBridge starts a bridge on the default SAM ports and stops it when the test finishes.
func startBridge(t *testing.T) bridgeAddrs {
	t.Helper()
	demo := exec.Command(programs.Build(t, "cmd/onelease"), "demo", "--sam", "127.0.0.1:7656", "--json")
	var stderr bytes.Buffer
	demo.Stderr = &stderr
	out, err := demo.StdoutPipe()
	if err == nil {
		err = demo.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stopBridge(t, demo, &stderr) })
	var b bridgeAddrs
	if err := json.NewDecoder(out).Decode(&b); err != nil {
		t.Fatalf("cannot read the bridge's addresses: %v", err)
	}
	return b
}

// stopBridge sends SIGINT to the bridge and waits for it to exit.
func stopBridge(t *testing.T, demo *exec.Cmd, stderr *bytes.Buffer) {
	killTimer := time.AfterFunc(20*time.Second, func() { demo.Process.Kill() })
	defer killTimer.Stop()
	demo.Process.Signal(syscall.SIGINT)
	err := demo.Wait()
	if err != nil || stderr.Len() > 0 || t.Failed() {
		t.Logf("bridge's stderr:\n%s", stderr.Bytes())
	}
	if err != nil {
		t.Errorf("bridge exited with %v, want success", err)
	}
}

// runClient runs a client, checks that it succeeds, and returns its output.
func runClient(t *testing.T, dir, name string, args ...string) []byte {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	client := exec.CommandContext(ctx, name, args...)
	client.Dir, client.WaitDelay = dir, time.Second
	began := time.Now()
	out, err := client.CombinedOutput()
	if err != nil {
		t.Errorf("%s failed: %v", name, err)
	}
	t.Logf("after %.1f s:\n%s", time.Since(began).Seconds(), out)
	return out
}

// requireTool runs a command to check for a tool. If the command fails, it skips the test, or fails it if
// tools are required.
func requireTool(t *testing.T, hint, name string, args ...string) {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	switch {
	case err == nil:
	case switches.On(switches.Tools):
		t.Fatalf("%s: %v\n%s", hint, err, out)
	default:
		t.Skipf("%s: %v", hint, err)
	}
}
