package main

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/internal/testkit/panictest"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
)

// runsMain is the environment variable that makes the test binary run the example.
const runsMain = "HELLO_RUNS_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(runsMain) != "" {
		main()
		return
	}
	os.Exit(panictest.Run(m))
}

// TestSecondSignalEndsStop repeats a signal while the stop waits for a new connection's first request.
func TestSecondSignalEndsStop(t *testing.T) {
	switches.SkipUnlessLong(t)
	network := testkit.Must(privatenet.Start(t.Context(), privatenet.Config{Dir: t.TempDir()}))
	defer network.Close()
	dir := t.TempDir()
	networkFile := filepath.Join(dir, "network.toml")
	testkit.Check(t, network.WriteFile(networkFile))

	hello := exec.CommandContext(t.Context(), testkit.Must(os.Executable()))
	hello.Dir = dir
	hello.Env = append(os.Environ(), runsMain+"=1")
	hello.Stderr = os.Stderr
	out := testkit.Must(hello.StdoutPipe())
	testkit.Check(t, hello.Start())
	url, err := bufio.NewReader(out).ReadString('\n')
	testkit.Check(t, err)
	address := strings.TrimPrefix(strings.TrimSpace(url), "http://")

	visitor := testkit.Must(onelease.Start(onelease.Config{Dir: t.TempDir(), OwnRouter: true, Network: networkFile}))
	defer visitor.Close()
	conn, err := visitor.DialContext(t.Context(), "i2p", address+":80")
	testkit.Check(t, err)
	defer conn.Close()

	go func() {
		for hello.Process.Signal(syscall.SIGTERM) == nil {
			time.Sleep(100 * time.Millisecond)
		}
	}()
	err = hello.Wait()
	if status := hello.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGTERM {
		t.Errorf("exit after repeated signals = %v, want termination by SIGTERM", err)
	}
}

func TestFailedNodeEndsTheWait(t *testing.T) {
	network := embedded.Start(embedded.Config{Members: 1})
	defer network.Close()
	failure := errors.New("the database is gone")
	service := backend.ServiceFunc(func(context.Context, backend.Node) error { return failure })
	node := testkit.Must(onelease.Start(onelease.Config{Routers: network.Routers(), Service: service}))

	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	wait(ctx, node)
	if ctx.Err() != nil {
		t.Error("wait has not returned after the node's failure")
	}
	if err := node.Close(); !errors.Is(err, failure) {
		t.Errorf("Close = %v, want the service's error", err)
	}
}
