// Package coalesce lets many goroutines write frames to one connection. They append to a buffer,
// and a single goroutine writes its contents in one call. No delay is added: a single frame is
// written immediately, and frames that arrive during a write are written together after it.
//
// The package is meant for packets, which may be dropped when the peer is slow. It is not suitable
// for bulk data whose writer should block.
//
//	w := coalesce.New(conn, 1<<20)
//	err := w.Append(func(b []byte) []byte { return append(b, frame...) })
//	...
//	conn.SetWriteDeadline(time.Now().Add(time.Second)) // bounds Close
//	w.Close()
//	conn.Close()
package coalesce

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

var (
	// ErrFull means that a frame was rejected because the queue is full.
	ErrFull = errors.New("write queue is full")
	// ErrClosed means that the Writer was closed or that a write failed. In the latter case the
	// returned error also wraps the cause.
	ErrClosed = errors.New("write queue is closed")
)

// A Writer batches frames for an io.Writer. It is safe for concurrent use. It must be closed to
// release its goroutine.
type Writer struct {
	w     io.Writer
	limit int
	done  chan struct{} // closed when run returns

	mu        sync.Mutex
	filled    sync.Cond // signalled when pending becomes non-empty or the Writer is closed
	pending   []byte    // queued frames, always complete
	spare     []byte    // swapped with pending; owned by run during a write
	lastBurst time.Time // when a batch last filled over a quarter of its buffer; owned by run
	closeErr  error     // returned by Append if not nil
	writeErr  error     // error of the failed write
}

// New returns a Writer to w that queues at most limit bytes while a write is in progress, so it
// holds at most twice limit. A frame larger than limit is always rejected.
func New(w io.Writer, limit int) *Writer {
	c := &Writer{w: w, limit: limit, done: make(chan struct{})}
	c.filled.L = &c.mu
	go c.run()
	return c
}

// Append calls frame, which must append one frame to its argument and return the result. frame runs
// under a lock and should do nothing but encode. The frame is either queued whole or rejected with
// ErrFull or ErrClosed. Append does not allocate and never blocks on the connection.
func (c *Writer) Append(frame func(b []byte) []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closeErr != nil {
		return c.closeErr
	}
	before := len(c.pending)
	c.pending = frame(c.pending)
	if len(c.pending) > c.limit {
		c.pending = c.pending[:before]
		return ErrFull
	}
	if before == 0 {
		c.filled.Signal()
	}
	return nil
}

// Close stops accepting frames, flushes the queue, and returns the write error, if any. It blocks
// for as long as the connection does, so set a write deadline first. It does not close the
// connection.
func (c *Writer) Close() error {
	c.mu.Lock()
	if c.closeErr == nil {
		c.closeErr = ErrClosed
	}
	c.filled.Signal()
	c.mu.Unlock()
	<-c.done
	return c.writeErr
}

// run writes batches until the Writer is closed or a write fails.
func (c *Writer) run() {
	defer close(c.done)
	for {
		batch := c.next()
		if len(batch) == 0 {
			return
		}
		if _, err := c.w.Write(batch); err != nil {
			c.fail(err)
			return
		}
		c.spare = c.recycle(batch)
	}
}

const (
	// smallBufferSize is the size in bytes up to which a buffer is always reused.
	smallBufferSize = 64 << 10
	// shrinkDelay is how long a larger buffer is kept after a batch last filled a quarter of it.
	// The delay avoids repeated reallocation under fluctuating traffic.
	shrinkDelay = 5 * time.Second
)

// recycle returns batch's buffer for reuse, or nil if it should be freed.
func (c *Writer) recycle(batch []byte) []byte {
	switch {
	case cap(batch) <= smallBufferSize:
		return batch[:0]
	case len(batch) > cap(batch)/4:
		c.lastBurst = time.Now()
		return batch[:0]
	case time.Since(c.lastBurst) < shrinkDelay:
		return batch[:0]
	}
	return nil
}

// next waits for queued frames and returns them. After Close it returns an empty batch once the
// queue is drained.
func (c *Writer) next() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.pending) == 0 && c.closeErr == nil {
		c.filled.Wait()
	}
	batch := c.pending
	c.pending = c.spare
	return batch
}

func (c *Writer) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeErr = err
	c.closeErr = fmt.Errorf("%w: %w", ErrClosed, err)
	c.pending = nil
}

var _ io.Closer = (*Writer)(nil)
