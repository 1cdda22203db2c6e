package plugin

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"time"
)

// maxHandshake bounds the first line of a plugin, in bytes.
const maxHandshake = 16 << 10

// leftoverWait is how long a process's output is still read after it has exited. The pipes close
// with it, unless a child has left its group and holds them.
const leftoverWait = 500 * time.Millisecond

// A process is a running program in a process group of its own.
type process struct {
	cmd  *exec.Cmd
	logs *logs
	// hello has the first line of its output, which go-plugin reads; the rest is log.
	hello   firstLine
	out, in [2]*os.File // standard output and error: our ends, and its ends
	readers sync.WaitGroup

	exited chan struct{} // closed when it has exited, its group is killed and its output is read
	err    error         // its exit error, valid after exited

	mu     sync.Mutex
	reaped bool // its PID may have been reused
}

// startProcess runs cmd. Its children do not outlive it, unless they leave its process group, and
// it does not outlive us. Limits are set before its service starts.
func startProcess(cmd *exec.Cmd, limits Limits, logs *logs) (*process, error) {
	p := &process{cmd: cmd, logs: logs, exited: make(chan struct{}), hello: firstLine{came: make(chan struct{})}}
	if err := isolate(cmd); err != nil {
		return nil, err
	}
	if err := p.pipes(); err != nil {
		return nil, err
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = nil, p.in[0], p.in[1]
	p.readers.Go(p.readOutput)
	p.readers.Go(func() { logs.readFrom(p.out[1]) })
	started := make(chan error)
	go p.live(limits, started)
	if err := <-started; err != nil {
		p.endOutputs()
		return nil, err
	}
	return p, nil
}

func (p *process) pipes() (err error) {
	for i := range p.out {
		if p.out[i], p.in[i], err = os.Pipe(); err != nil {
			closeAll(append(p.out[:i], p.in[:i]...))
			return fmt.Errorf("pipe for the plugin's output: %w", err)
		}
	}
	return nil
}

func closeAll(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}

// live starts the program and waits for it to exit, on a locked thread: the kernel kills the
// program when the thread that started it exits, not the process (prctl(2), PR_SET_PDEATHSIG).
func (p *process) live(limits Limits, started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := p.cmd.Start()
	closeAll(p.in[:])
	if err != nil {
		started <- err
		return
	}
	if err := limit(p.cmd.Process.Pid, limits); err != nil {
		p.kill()
		p.cmd.Wait()
		started <- fmt.Errorf("set its limits: %w", err)
		return
	}
	started <- nil
	awaitExit(p.cmd.Process.Pid)
	p.mu.Lock()
	killGroup(p.cmd.Process.Pid) // and its child processes
	p.reaped = true
	p.mu.Unlock()
	p.err = p.cmd.Wait()
	p.endOutputs()
	close(p.exited)
}

// endOutputs reads the remaining output.
func (p *process) endOutputs() {
	by := time.Now().Add(leftoverWait)
	for _, f := range p.out {
		f.SetReadDeadline(by)
	}
	p.readers.Wait()
	if !time.Now().Before(by) {
		p.logs.log.Warn("a child of the plugin has left its process group and outlives it")
	}
	closeAll(p.out[:])
	p.logs.logSuppressed(p.logs.limit.rest())
}

// readOutput forwards the first line to go-plugin, and logs the others.
func (p *process) readOutput() {
	in := bufio.NewReaderSize(p.out[0], maxHandshake)
	line, err := in.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		line = append(bytes.Clone(line[:100]), "..."...)
	}
	p.hello.set(append(bytes.Clone(line), '\n'))
	if err == nil || errors.Is(err, bufio.ErrBufferFull) {
		p.logs.readFrom(in)
	}
}

// A firstLine is a Reader for a line that arrives later. It outlives the process, so that errors
// can quote a program that printed something and exited.
type firstLine struct {
	came chan struct{}
	line bytes.Reader
}

func (l *firstLine) set(line []byte) {
	l.line.Reset(line)
	close(l.came)
}

func (l *firstLine) Read(p []byte) (int, error) {
	<-l.came
	return l.line.Read(p)
}

func (l *firstLine) Close() error { return nil }

// kill kills the process and its group. It may be called at any time.
func (p *process) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.reaped {
		killGroup(p.cmd.Process.Pid)
	}
}

func (p *process) pid() int { return p.cmd.Process.Pid }

// status describes how the process exited.
func (p *process) status() string {
	if p.err == nil {
		return "exit status 0"
	}
	return p.err.Error()
}
