package plugin

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/syncs"
)

// maxHandshake bounds the first line of a plugin, in bytes.
const maxHandshake = 16 << 10

// outputDrainTimeout is how long a process's output is still read after it has exited. The pipes
// close when it exits, unless it has passed them to another program.
const outputDrainTimeout = 500 * time.Millisecond

// A process is the child that runs a plugin, with its output.
type process struct {
	*child
	logs *logs
	// handshake holds the first line of output, which go-plugin reads. The remaining output is
	// logged.
	handshake firstLine
	out, in   [2]*os.File // pipes for standard output and error: out holds our read ends, and in the process's write ends
	readers   sync.WaitGroup
	survival  *survival // nil if the process dies with this one

	exited chan struct{} // closed when the child is gone, and its output is read
}

// startProcess runs a child. When the current process exits, the new one gets SIGTERM if it could be marked in dir, and
// is otherwise killed.
func startProcess(c *child, logs *logs, dir *plugindata.Store) (*process, error) {
	p := &process{child: c, logs: logs, exited: make(chan struct{}), handshake: firstLine{ready: make(chan struct{})}}
	if err := isolate(c.cmd); err != nil {
		return nil, err
	}
	if err := p.pipes(); err != nil {
		return nil, err
	}
	if dir != nil {
		p.prepareSurvival(dir)
	}

	c.cmd.Stdin = nil
	c.cmd.Stdout = p.in[0]
	c.cmd.Stderr = p.in[1]
	p.readers.Go(p.readOutput)
	p.readers.Go(func() { logs.readFrom(p.out[1]) })

	err := c.run()
	closeAll(p.in[:])
	if err != nil {
		p.finish()
		return nil, err
	}
	go p.finish()
	return p, nil
}

// finish waits until the child is gone, and closes p.exited.
func (p *process) finish() {
	<-p.gone
	p.survival.release()
	p.drainOutputs()
	close(p.exited)
}

// prepareSurvival lets the process outlive this one, if possible.
func (p *process) prepareSurvival(dir *plugindata.Store) {
	var err error
	p.survival, err = newSurvival(dir, p.out[:])
	if err != nil {
		p.logs.log.Warn("plugin cannot save if Onelease crashes", "err", err)
		return
	}

	p.mark = p.survival.mark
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

// drainOutputs reads the remaining output and closes the pipes.
func (p *process) drainOutputs() {
	deadline := time.Now().Add(outputDrainTimeout)
	for _, f := range p.out {
		f.SetReadDeadline(deadline)
	}
	p.readers.Wait()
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

// quit sends SIGQUIT to the program alone.
func (p *process) quit() {
	_ = p.cmd.Process.Signal(syscall.SIGQUIT) // it may have exited
}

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
	return p.cmd.ProcessState.String()
}
