package disk

import (
	"bytes"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// maxQueued is the number of writes that a Queue holds.
const maxQueued = 4096

// A Queue runs writes in order, for callers that must go on while the disk stalls. On a disk that works, each write
// has finished when Do returns. The zero value is empty.
type Queue struct {
	mu     sync.Mutex
	writes []func()      // the first is running
	empty  chan struct{} // closed when writes becomes empty
	late   bool          // a caller has stopped waiting since then
}

// Do adds a write, and waits up to timeout for it, unless an earlier one is late. It returns false if q is full.
func (q *Queue) Do(timeout time.Duration, write func()) bool {
	q.mu.Lock()
	if len(q.writes) >= maxQueued {
		q.mu.Unlock()
		return false
	}
	q.writes = append(q.writes, write)
	if len(q.writes) == 1 {
		q.empty = make(chan struct{})
		go q.run(write)
	}
	late := q.late
	q.mu.Unlock()

	if !late {
		q.Flush(timeout)
	}
	return true
}

func (q *Queue) run(write func()) {
	for ; write != nil; write = q.next() {
		write()
	}
}

// next removes the write that has finished, and returns the following one or nil.
func (q *Queue) next() func() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.writes = q.writes[1:]
	if len(q.writes) > 0 {
		return q.writes[0]
	}
	q.writes = nil
	q.late = false
	close(q.empty)
	return nil
}

// Flush waits up to timeout until q is empty, and reports whether it is.
func (q *Queue) Flush(timeout time.Duration) bool {
	q.mu.Lock()
	empty := q.empty
	q.mu.Unlock()
	if empty == nil {
		return true
	}
	select {
	case <-empty:
		return true
	case <-time.After(timeout):
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	q.late = len(q.writes) > 0
	return !q.late
}

// LogPath is the path under which Hung knows the writes of a Log.
const LogPath = "/dev/stderr"

// logTimeout is how long a line waits for the log. It is shorter than any timeout of Raft.
const logTimeout = 50 * time.Millisecond

// A Log passes lines to Out, which may be a file on a hung disk, or a pipe that nobody reads. If Out falls far behind,
// lines are dropped, and their number is logged when it continues.
type Log struct {
	Out io.Writer
	Queue
	dropped atomic.Uint64
}

// Write implements io.Writer. It never fails.
func (l *Log) Write(line []byte) (int, error) {
	line = bytes.Clone(line)
	isQueued := l.Do(logTimeout, func() {
		_ = Write(LogPath, func() error { return l.write(line) }) // there is nowhere to report it
	})
	if !isQueued {
		l.dropped.Add(1)
	}
	return len(line), nil
}

func (l *Log) write(line []byte) error {
	_, err := l.Out.Write(line)
	if count := l.dropped.Swap(0); count > 0 {
		slog.New(slog.NewTextHandler(l.Out, nil)).Warn("log output stalled; lines dropped", "count", count)
	}
	return err
}

var _ io.Writer = (*Log)(nil)
