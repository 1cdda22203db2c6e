package plugin

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/fault"
)

const (
	// tailLines is the number of a process's last lines that are kept for its Exit.
	tailLines = 10
	// maxTailLine is the length in bytes at which each of those lines is truncated.
	maxTailLine = 400
)

// logs collects one process's standard output and error.
type logs struct {
	log   *slog.Logger
	limit *logLimit // shared by the service's processes

	mu    sync.Mutex
	tail  []string // newest last
	panic string   // first line of a Go panic or fatal error
}

// readFrom logs lines until r is exhausted. It buffers at most one line, and slows down a flooding
// writer.
func (l *logs) readFrom(r io.Reader) {
	in := bufio.NewReaderSize(r, 64<<10)
	suppressedBytes := 0
	for {
		line, cut, err := readLine(in)
		if len(line) > 0 || cut > 0 {
			if l.logLine(line, cut) {
				suppressedBytes = 0
			} else if suppressedBytes += len(line) + cut + 1; suppressedBytes >= floodRate/32 {
				time.Sleep(throttle(suppressedBytes))
				suppressedBytes = 0
			}
		}
		if err != nil {
			return
		}
	}
}

// readLine reads a line of any length, and returns its beginning and the number of bytes cut off.
// The line is valid until the next call.
func readLine(in *bufio.Reader) (line []byte, cut int, err error) {
	line, err = in.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		line, cut = bytes.Clone(line[:maxLine]), len(line)-maxLine
		for errors.Is(err, bufio.ErrBufferFull) {
			var more []byte
			more, err = in.ReadSlice('\n')
			cut += len(more)
		}
		return line, cut, err
	}
	line = bytes.TrimRight(line, "\r\n")
	if len(line) > maxLine {
		return line[:maxLine], len(line) - maxLine, err
	}
	return line, 0, err
}

// logLine logs a line. It returns false if the rate limit suppressed the line.
func (l *logs) logLine(line []byte, cut int) bool {
	fault.NotifyLogged(line)
	ok, suppressed := l.limit.allow(time.Now())
	l.logSuppressed(suppressed)
	if !ok {
		return false
	}
	parsed := parseLine(line, cut)
	l.addToTail(parsed)
	l.log.LogAttrs(context.Background(), parsed.level, parsed.text, parsed.attrs...)
	return true
}

func (l *logs) logSuppressed(n uint64) {
	if n > 0 {
		l.log.Warn("plugin log rate limit exceeded", "lines_left_out", n, "limit_per_second", logRate)
	}
}

func (l *logs) addToTail(line logLine) {
	text := shorten(line.text, maxTailLine)
	for _, a := range line.attrs {
		text = shorten(text+" "+a.String(), maxTailLine)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.panic == "" && line.level == slog.LevelError && line.attrs == nil {
		l.panic = text
	}
	if len(l.tail) == tailLines {
		l.tail = append(l.tail[:0], l.tail[1:]...)
	}
	l.tail = append(l.tail, text)
}

// last returns the last log lines. If the process panicked and the panic's first line is not among
// them, that line is prepended.
func (l *logs) last() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.panic == "" || slices.Contains(l.tail, l.panic) {
		return slices.Clone(l.tail)
	}
	return append([]string{l.panic}, l.tail...)
}

// A lineWriter receives the log fragments that go-plugin forwards: a Go program's os.Stdout and
// os.Stderr.
type lineWriter struct {
	logs    *logs
	partial []byte
	cut     int
}

func (w *lineWriter) Write(p []byte) (int, error) {
	n := len(p)
	for {
		at := bytes.IndexByte(p, '\n')
		if at < 0 {
			break
		}
		w.add(p[:at])
		if !w.logs.logLine(w.partial, w.cut) {
			time.Sleep(throttle(at))
		}
		w.partial = w.partial[:0]
		w.cut = 0
		p = p[at+1:]
	}
	w.add(p)
	return n, nil
}

func (w *lineWriter) add(p []byte) {
	fits := min(len(p), maxLine-len(w.partial))
	w.partial = append(w.partial, p[:fits]...)
	w.cut += len(p) - fits
}

var _ io.Writer = (*lineWriter)(nil)
