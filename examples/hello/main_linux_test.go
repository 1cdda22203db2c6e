package main

import (
	"bufio"
	"context"
	"errors"
	"net/http"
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
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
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

// start runs the example on a private network, and returns its process, its address and a visitor.
func start(t *testing.T) (hello *exec.Cmd, address string, visitor *onelease.Node) {
	network := testkit.Must(privatenet.Start(t.Context(), privatenet.Config{Dir: t.TempDir()}))
	t.Cleanup(func() { network.Close() })
	dir := t.TempDir()
	networkFile := filepath.Join(dir, "network.toml")
	testkit.Check(t, network.WriteFile(networkFile))

	hello = exec.CommandContext(t.Context(), testkit.Must(os.Executable()))
	hello.Dir = dir
	hello.Env = append(os.Environ(), runsMain+"=1")
	hello.Stderr = os.Stderr
	out := testkit.Must(hello.StdoutPipe())
	testkit.Check(t, hello.Start())
	url, err := bufio.NewReader(out).ReadString('\n')
	testkit.Check(t, err)
	address = strings.TrimPrefix(strings.TrimSpace(url), "http://")

	visitor = testkit.Must(onelease.Start(onelease.Config{Dir: t.TempDir(), OwnRouter: true, Network: networkFile}))
	t.Cleanup(func() { visitor.Close() })
	return hello, address, visitor
}

// TestSecondSignalEndsStop repeats a signal while the stop waits for a new connection's first request.
func TestSecondSignalEndsStop(t *testing.T) {
	switches.SkipUnlessLong(t)
	hello, address, visitor := start(t)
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

// TestServesAfterADebuggersPause pauses a linked program for longer than a plugin survives, as docs/plugins.md advises.
func TestServesAfterADebuggersPause(t *testing.T) {
	switches.SkipUnlessLong(t)
	hello, address, visitor := start(t)
	defer hello.Wait()
	defer hello.Process.Kill()

	transport := &http.Transport{DialContext: visitor.DialContext, DisableKeepAlives: true}
	browser := &http.Client{Transport: transport, Timeout: 10 * time.Second}
	isServed := func() bool {
		response, err := browser.Get("http://" + address)
		if err != nil {
			return false
		}
		response.Body.Close()
		return response.StatusCode == http.StatusOK
	}
	testkit.Until(t, "a page before the pause", isServed)

	testkit.Check(t, hello.Process.Signal(syscall.SIGSTOP))
	time.Sleep(35 * time.Second)
	testkit.Check(t, hello.Process.Signal(syscall.SIGCONT))
	testkit.Until(t, "a page after the pause", isServed)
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
