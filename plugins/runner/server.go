package runner

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/family"
	"github.com/onelease/onelease/internal/graceful"
)

const (
	// signalSkew is how long after the server the runner may get a SIGTERM that a service manager has sent to both.
	signalSkew = 100 * time.Millisecond
	// reportTimeout is the part of a stop's time in which the runner kills what remains, and reports that.
	reportTimeout = time.Second
)

// A server is the running command.
type server struct {
	cmd     *exec.Cmd
	family  family.Family
	signals chan os.Signal
	exited  chan struct{}
	// canceledAt gets the time at which the service's stop has begun.
	canceledAt chan time.Time
}

func startServer(spec command.Server, dir string, output *os.File) (*server, error) {
	s := &server{
		family:     family.Own(spec.Mark),
		signals:    make(chan os.Signal, 1),
		exited:     make(chan struct{}),
		canceledAt: make(chan time.Time, 1),
	}
	signal.Notify(s.signals, syscall.SIGTERM, syscall.SIGQUIT)

	s.cmd = s.family.Command(spec.Limits, spec.Path, spec.Args)
	s.cmd.Dir = dir
	s.cmd.Stdout = output
	s.cmd.Stderr = output
	s.cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return name == command.ServerVariable || slices.Contains(spec.Omit, name)
	})

	// Some servers signal their whole process group. Without a mark, only the runner's group identifies the family.
	isolate(s.cmd, s.family.Mark != 0)
	if err := s.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Path, err)
	}

	go func() {
		defer close(s.exited)
		_ = s.cmd.Wait() // ProcessState has the result
	}()
	return s, nil
}

// watch exits the process if the server exits before ctx is canceled. As after any plugin's crash, the host then keeps
// the ports for the next process, and stops what remains of the family.
func (s *server) watch(ctx context.Context, log *slog.Logger) {
	defer func() { s.canceledAt <- time.Now() }()

	exited := s.exited
	var failed <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-exited:
			exited = nil
			failed = time.After(signalSkew)
		case <-failed:
			s.fail(log)
		case received := <-s.signals:
			if received == syscall.SIGTERM { // the host drains the plugin
				<-ctx.Done()
				return
			}
			_ = s.cmd.Process.Signal(received) // the host has found a hang, and wants the server's stacks
		}
	}
}

func (s *server) fail(log *slog.Logger) {
	state := s.cmd.ProcessState
	if state.Success() {
		log.Error("the server has exited with status 0: it must keep running, and stay in the foreground")
		os.Exit(1)
	}

	log.Error("the server has exited: " + state.String())
	os.Exit(max(state.ExitCode(), 1))
}

// stop stops the server and all that it has started, and returns an error if that may have lost data. The context of
// watch must have been canceled.
func (s *server) stop(service context.Context) error {
	began := <-s.canceledAt
	timeout := graceful.DrainLimit(service) + graceful.SaveTimeout - reportTimeout
	ctx, cancel := context.WithDeadline(context.Background(), began.Add(timeout))
	defer cancel()

	if !s.family.Stop(ctx, s.cmd.Process.Pid) {
		s.family.Kill()
		return errors.New("the server did not stop within its drain limit, and was killed")
	}

	<-s.exited
	if state := s.cmd.ProcessState; !isCleanStop(state) {
		return fmt.Errorf("the server did not stop cleanly: %s", state)
	}
	return nil
}

// isCleanStop reports whether a process has exited as SIGTERM asks. Shells and Java report that signal as a code.
func isCleanStop(state *os.ProcessState) bool {
	const terminatedCode = 128 + int(syscall.SIGTERM)

	status := state.Sys().(syscall.WaitStatus)
	if status.Signaled() {
		return status.Signal() == syscall.SIGTERM
	}
	return state.Success() || state.ExitCode() == terminatedCode
}
