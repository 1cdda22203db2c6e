package cluster_test

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

// A process is a balancer that can be killed and started again.
type process struct {
	t       *testing.T
	number  int
	name    string
	network testNetwork
	cfg     nodeConfig
	// program is the path of another version's binary, or empty for this binary.
	program string

	mu             sync.Mutex
	cmd            *exec.Cmd // nil while not running
	stdin          io.WriteCloser
	exited         chan struct{}
	lastID         int
	pendingQueries map[int]chan nodeState
}

// A testNetwork provides the balancers' addresses and starts their processes.
type testNetwork interface {
	address(number int) string
	start(number int, cmd *exec.Cmd) error
}

// start starts the process. Startup errors appear in its log.
func (p *process) start() {
	p.t.Helper()
	cfg, err := json.Marshal(p.cfg)
	if err != nil {
		p.t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		p.t.Fatal(err)
	}
	program := cmp.Or(p.program, self)
	log, err := os.OpenFile(p.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(program)
	cmd.Env = append(os.Environ(), envNode+"="+string(cfg))
	cmd.Stderr = log
	stdin, err := cmd.StdinPipe()
	if err != nil {
		p.t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		p.t.Fatal(err)
	}
	if err := p.network.start(p.number, cmd); err != nil {
		p.t.Fatalf("start balancer %s: %v", p.name, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cmd, p.stdin, p.exited, p.pendingQueries = cmd, stdin, make(chan struct{}), map[int]chan nodeState{}
	go p.readReplies(cmd, stdout, p.exited)
}

func (p *process) logPath() string { return p.cfg.Dir + ".log" }

// readReplies delivers replies to pending queries until the process exits.
func (p *process) readReplies(cmd *exec.Cmd, stdout io.Reader, exited chan struct{}) {
	defer close(exited)
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var a nodeState
		if err := json.Unmarshal(lines.Bytes(), &a); err != nil {
			continue // other output of the binary
		}
		p.mu.Lock()
		to := p.pendingQueries[a.ID]
		delete(p.pendingQueries, a.ID)
		p.mu.Unlock()
		if to != nil {
			to <- a // buffered
		}
	}
	_ = cmd.Wait() // the exit reason is in the log
}

var errNoAnswer = errors.New("balancer does not answer")

// queryState queries the balancer's state. A stopped or exited process does not reply.
func (p *process) queryState(barrier bool, timeout time.Duration) (nodeState, error) {
	return p.send(query{Barrier: barrier}, timeout)
}

// send sends q and waits for the reply.
func (p *process) send(q query, within time.Duration) (nodeState, error) {
	p.mu.Lock()
	if p.cmd == nil {
		p.mu.Unlock()
		return nodeState{}, errNoAnswer
	}
	p.lastID++
	reply, exited, stdin := make(chan nodeState, 1), p.exited, p.stdin
	p.pendingQueries[p.lastID] = reply
	q.ID = p.lastID
	line, _ := json.Marshal(q) // never fails
	p.mu.Unlock()
	if _, err := stdin.Write(append(line, '\n')); err != nil {
		return nodeState{}, errNoAnswer
	}
	timeout := time.NewTimer(within)
	defer timeout.Stop()
	select {
	case a := <-reply:
		if a.Error != "" {
			return a, fmt.Errorf("balancer %s: %s", p.name, a.Error)
		}
		return a, nil
	case <-exited:
	case <-timeout.C:
	}
	return nodeState{}, errNoAnswer
}

// running reports whether the process has started and not yet exited.
func (p *process) running() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// kill sends SIGKILL to the process and waits for it to exit.
func (p *process) kill() {
	p.terminate(func(cmd *exec.Cmd, _ io.Closer) { _ = cmd.Process.Kill() })
}

// stop shuts the process down gracefully, which transfers leadership.
func (p *process) stop() {
	p.terminate(func(_ *exec.Cmd, stdin io.Closer) { stdin.Close() })
}

// shutdownTimeout limits the wait for a graceful shutdown.
const shutdownTimeout = 30 * time.Second

func (p *process) terminate(interrupt func(*exec.Cmd, io.Closer)) {
	p.mu.Lock()
	cmd, stdin, exited := p.cmd, p.stdin, p.exited
	p.cmd = nil
	p.mu.Unlock()
	if cmd == nil {
		return
	}
	interrupt(cmd, stdin)
	select {
	case <-exited:
	case <-time.After(shutdownTimeout):
		p.t.Errorf("balancer %s did not exit within %v", p.name, shutdownTimeout)
		_ = cmd.Process.Kill()
		<-exited
	}
	stdin.Close()
}

// signal sends s to the process.
func (p *process) signal(s os.Signal) {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Fatalf("signal %v to balancer %s: %v", s, p.name, err)
	}
}

// logTail returns the end of the process's log.
func (p *process) logTail() string {
	b, err := os.ReadFile(p.logPath())
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("--- %s\n%s", filepath.Base(p.logPath()), b[max(0, len(b)-3000):])
}

// lastLine returns the last line of the log, which gives the reason for a fatal error.
func (p *process) lastLine() string {
	b, err := os.ReadFile(p.logPath())
	if err != nil {
		return err.Error()
	}
	b = bytes.TrimSpace(b)
	return string(b[bytes.LastIndexByte(b, '\n')+1:])
}

// logged reports whether the log of any run of the process contains text.
func (p *process) logged(text string) bool {
	b, err := os.ReadFile(p.logPath())
	return err == nil && bytes.Contains(b, []byte(text))
}
