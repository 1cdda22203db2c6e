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
	"syscall"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/syncs"
)

// maxHandshake bounds the first line of a plugin, in bytes.
const maxHandshake = 16 << 10

// outputDrainTimeout is how long a process's output is still read after it has exited. The pipes
// close when it exits, unless a child has left its process group and holds them open.
const outputDrainTimeout = 500 * time.Millisecond

// A process is a running program in a process group of its own.
type process struct {
	cmd  *exec.Cmd
	logs *logs
	// handshake holds the first line of output, which go-plugin reads. The remaining output is
	// logged.
	handshake firstLine
	out, in   [2]*os.File // pipes for standard output and error: out holds our read ends, and in the process's write ends
	readers   sync.WaitGroup
	survival  *survival // nil if the process dies with this one

	exited chan struct{} // closed when the process has exited, its group is killed and its output is read
	err    error         // exit error, valid after exited is closed

	mu     sync.Mutex
	reaped bool // the PID may have been reused
}

// startProcess runs cmd by calling start. When the current process exits, the new one gets SIGTERM if it could be
// marked in dir, and is otherwise killed. Its children are killed when it exits, unless they leave its process group.
// The limits are set before its service starts.
func startProcess(cmd *exec.Cmd, start func() error, limits Limits, logs *logs, dir *plugindata.Store) (*process, error) {
	p := &process{cmd: cmd, logs: logs, exited: make(chan struct{}), handshake: firstLine{ready: make(chan struct{})}}
	if err := isolate(cmd); err != nil {
		return nil, err
	}
	if err := p.pipes(); err != nil {
		return nil, err
	}
	if dir != nil {
		p.prepareSurvival(dir)
	}

	cmd.Stdin = nil
	cmd.Stdout = p.in[0]
	cmd.Stderr = p.in[1]
	p.readers.Go(p.readOutput)
	p.readers.Go(func() { logs.readFrom(p.out[1]) })
	started := make(chan error)
	go p.startAndWait(start, limits, started)
	if err := <-started; err != nil {
		p.survival.release()
		p.drainOutputs()
		return nil, err
	}
	return p, nil
}

// prepareSurvival lets the process outlive this one, if possible.
func (p *process) prepareSurvival(dir *plugindata.Store) {
	var err error
	p.survival, err = newSurvival(dir, p.out[:])
	if err != nil {
		p.logs.log.Warn("plugin cannot save if Onelease crashes", "err", err)
		return
	}

	p.cmd.ExtraFiles = p.survival.files()
	spareAtExit(p.cmd)
}

func (p *process) pipes() (err error) {
	for i := range p.out {
		p.out[i], p.in[i], err = os.Pipe()
		if err != nil {
			closeAll(append(p.out[:i], p.in[:i]...))
			return fmt.Errorf("create pipe for the plugin's output: %w", err)
		}
	}
	return nil
}

func closeAll(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}

// startAndWait starts the program and waits for it to exit. It locks the OS thread, because the
// kernel signals the program when the thread that started it exits, not the process (prctl(2),
// PR_SET_PDEATHSIG).
func (p *process) startAndWait(start func() error, limits Limits, started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := start()
	closeAll(p.in[:])
	if err != nil {
		started <- err
		return
	}
	if err := setLimits(p.cmd.Process.Pid, limits); err != nil {
		p.kill()
		p.cmd.Wait()
		started <- fmt.Errorf("set resource limits: %w", err)
		return
	}
	_ = preferForOOMKill(p.cmd.Process.Pid) // otherwise the kernel chooses by size alone
	if p.survival != nil {
		_ = p.survival.mark.SetGroup(p.cmd.Process.Pid) // a full disk must not prevent the start
	}
	started <- nil

	awaitExit(p.cmd.Process.Pid)
	p.mu.Lock()
	killGroup(p.cmd.Process.Pid) // kill the remaining child processes
	p.reaped = true
	p.mu.Unlock()
	p.err = p.cmd.Wait()
	p.survival.release()
	p.drainOutputs()
	close(p.exited)
}

// drainOutputs reads the remaining output and closes the pipes.
func (p *process) drainOutputs() {
	deadline := time.Now().Add(outputDrainTimeout)
	for _, f := range p.out {
		f.SetReadDeadline(deadline)
	}
	p.readers.Wait()
	if !time.Now().Before(deadline) {
		p.logs.log.Warn("plugin's child process left the process group and is still running")
	}
	closeAll(p.out[:])
	p.logs.logSuppressed(p.logs.limit.takeUnreported())
}

// readOutput forwards the first line to go-plugin, and logs the others.
func (p *process) readOutput() {
	in := bufio.NewReaderSize(p.out[0], maxHandshake)
	line, err := in.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		line = append(bytes.Clone(line[:100]), "..."...)
	}
	p.handshake.set(append(bytes.Clone(line), '\n'))
	if err == nil || errors.Is(err, bufio.ErrBufferFull) {
		p.logs.readFrom(in)
	}
}

// A firstLine is a Reader for a line that arrives later. It outlives the process, so that errors
// can quote a program that printed something and exited.
type firstLine struct {
	ready chan struct{}
	line  bytes.Reader
}

func (l *firstLine) set(line []byte) {
	l.line.Reset(line)
	close(l.ready)
}

func (l *firstLine) Read(p []byte) (int, error) {
	<-l.ready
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

// quit sends SIGQUIT to the process alone.
func (p *process) quit() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.reaped {
		p.cmd.Process.Signal(syscall.SIGQUIT)
	}
}

func (p *process) pid() int { return p.cmd.Process.Pid }

// exitCode returns the exit code, or -1 if the process still runs, or was killed by a signal.
func (p *process) exitCode() int {
	if !syncs.IsClosed(p.exited) {
		return -1
	}
	return p.cmd.ProcessState.ExitCode()
}

// status describes how the process exited, or returns "still running".
func (p *process) status() string {
	select {
	case <-p.exited:
	default:
		return "still running"
	}
	if p.err == nil {
		return "exit status 0"
	}
	return p.err.Error()
}
