package stock

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
)

// A program is the onelease command, for tests that run it as an operator does.
type program struct {
	t    testing.TB
	path string
}

// buildProgram builds the onelease command.
func buildProgram(t testing.TB) *program {
	t.Helper()
	return &program{t, programs.Build(t, "cmd/onelease")}
}

// A commandResult is the result of running a command.
type commandResult struct {
	out, stderr string
	code        int
	took        time.Duration
}

// run runs a command and waits for it to exit.
func (p *program) run(args ...string) commandResult { return p.runWithStdin("", args...) }

// runWithStdin is like run, with the given standard input.
func (p *program) runWithStdin(stdin string, args ...string) commandResult {
	return p.finish(exec.Command(p.path, args...), stdin)
}

func (p *program) finish(cmd *exec.Cmd, stdin string) commandResult {
	p.t.Helper()
	var out, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &stderr
	began := time.Now()
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		p.t.Errorf("%s: %v", cmd, err)
	}
	return commandResult{out.String(), stderr.String(), cmd.ProcessState.ExitCode(), time.Since(began)}
}

// mustRun is like runWithStdin, but stops the test if the command fails. It returns the standard
// output.
func (p *program) mustRun(stdin string, args ...string) string {
	p.t.Helper()
	r := p.runWithStdin(stdin, args...)
	if r.code != 0 {
		p.t.Fatalf("onelease %s: exit code %d: %s", strings.Join(args, " "), r.code, r.stderr)
	}
	return r.out
}

// A service is a command that runs until it is stopped.
type service struct {
	program *program
	cmd     *exec.Cmd

	mu     sync.Mutex
	stderr bytes.Buffer
}

// Write records the service's standard error.
func (s *service) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stderr.Write(b)
}

func (s *service) log() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stderr.String()
}

// start starts a service, which is stopped at the end of the test at the latest.
func (p *program) start(args ...string) *service {
	p.t.Helper()
	s := p.prepare(args...)
	s.begin()
	return s
}

func (p *program) prepare(args ...string) *service {
	s := &service{program: p, cmd: exec.Command(p.path, args...)}
	s.cmd.Stderr = s
	return s
}

func (s *service) begin() {
	t := s.program.t
	t.Helper()
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.stop()
		if t.Failed() {
			t.Logf("stderr of onelease %s:\n%s", strings.Join(s.cmd.Args[1:], " "), s.log())
		}
	})
}

// startJSON is like start for a command that prints a JSON description once it is serving. It
// decodes that into v.
func (p *program) startJSON(v any, args ...string) *service {
	p.t.Helper()
	s := p.prepare(args...)
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		p.t.Fatal(err)
	}
	s.begin()
	if err := json.NewDecoder(out).Decode(v); err != nil {
		p.t.Fatalf("onelease %s printed no JSON: %v: %s", args[0], err, s.log())
	}
	return s
}

// stop sends SIGTERM, and checks that the service exits with status 0.
func (s *service) stop() {
	if s.cmd.ProcessState != nil {
		return
	}
	killTimer := time.AfterFunc(20*time.Second, func() { s.cmd.Process.Kill() })
	defer killTimer.Stop()
	_ = s.cmd.Process.Signal(syscall.SIGTERM) // the process may already have exited
	if err := s.cmd.Wait(); err != nil {
		s.program.t.Errorf("%s: %v", fmt.Sprint(s.cmd.Args[1:]), err)
	}
}
