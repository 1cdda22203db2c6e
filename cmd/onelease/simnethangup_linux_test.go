package main

import (
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestSimnetCleansUpAfterHangup(t *testing.T) {
	t.Parallel()
	// A child inherits an ignored signal, as under nohup, but not a handled one.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	temp, output := t.TempDir(), &process{t: t}
	cmd := program(t, "simnet", "--network", filepath.Join(temp, "network.toml"), "--http-proxy", "127.0.0.1:0")
	cmd.Env, cmd.Stdout = append(cmd.Environ(), "TMPDIR="+temp), output
	simnet := startCommand(t, cmd)
	output.awaitLog("HTTP proxy at 127.0.0.1:")

	testkit.Check(t, cmd.Process.Signal(syscall.SIGHUP))
	if err := waitOrKill(cmd); err != nil {
		t.Errorf("exit after SIGHUP: %v, want success; log:\n%s", err, simnet.log())
	}
	if left := testkit.Must(os.ReadDir(temp)); len(left) > 0 {
		t.Errorf("files after SIGHUP = %v, want none", left)
	}
}
