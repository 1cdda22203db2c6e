// Package coalesce lets many goroutines write frames to one connection. They append to a buffer,
// and a single goroutine writes its contents in few calls. No delay is added: a single frame is
// written immediately, and frames that arrive during a write are written together after it.
//
// The package is meant for packets, which may be dropped when the peer is slow. It is not suitable
// for bulk data whose writer should block. Heartbeats and other control frames overtake the packets
// (see Writer.AppendUrgent), so that a full queue does not look like a failure.
//
//	w := coalesce.New(conn, 1<<20)
//	err := w.Append(func(b []byte) []byte { return append(b, frame...) })
//	...
//	conn.SetWriteDeadline(time.Now().Add(time.Second)) // bounds Close
//	w.Close()
//	conn.Close()
package coalesce

import (
	"cmp"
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

	mu      sync.Mutex
	filled  sync.Cond // signalled when pending becomes non-empty or the Writer is closed
	pending []byte    // queued frames, always complete
	cuts    []int     // ends of frames in pending, at least PieceSize apart
	urgent  []byte    // like pending, for AppendUrgent
	spare   []byte    // swapped with pending; owned by run during a write
	// pendingSince and writingSince are when the first frames of pending and of the batch that is
	// being written were queued, or zero.
	pendingSince, writingSince time.Time
	joined                     []byte    // urgent frames and a piece; owned by run
	lastBurst                  time.Time // when a batch last filled over a quarter of its buffer; owned by run
	closeErr                   error     // returned by Append if not nil
	writeErr                   error     // error of the failed write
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
		c.pendingSince = time.Now()
		c.filled.Signal()
	}
	if len(c.pending)-c.lastCutLocked() >= PieceSize {
		c.cuts = append(c.cuts, len(c.pending))
	}
	return nil
}

// PieceSize is the size in bytes after which a batch is interrupted for urgent frames. A write timeout
// then also measures progress, not the length of the queue.
const PieceSize = 32 << 10

func (c *Writer) lastCutLocked() int {
	if len(c.cuts) == 0 {
		return 0
	}
	return c.cuts[len(c.cuts)-1]
}

// AppendUrgent is like Append, for a frame that overtakes those of Append. Urgent frames keep their
// own order, and have a limit of their own.
func (c *Writer) AppendUrgent(frame func(b []byte) []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closeErr != nil {
		return c.closeErr
	}
	before := len(c.urgent)
	c.urgent = frame(c.urgent)
	if len(c.urgent) > c.limit {
		c.urgent = c.urgent[:before]
		return ErrFull
	}
	c.filled.Signal()
	return nil
}

// Delay returns how long the oldest batch of Append has been waiting.
func (c *Writer) Delay() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	since := cmp.Or(c.writingSince, c.pendingSince)
	if since.IsZero() {
		return 0
	}
	return time.Since(since)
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
	var cuts []int
	for c.await() {
		var batch []byte
		batch, cuts = c.take(cuts[:0])
		if err := c.writeBatch(batch, cuts); err != nil {
			c.fail(err)
			return
		}
		c.spare = c.recycle(batch)
	}
}

// writeBatch writes the pieces that end at cuts. After Close it writes the rest in one call, so that the
// connection's write timeout bounds Close.
func (c *Writer) writeBatch(batch []byte, cuts []int) error {
	start := 0
	for _, end := range cuts {
		if c.isClosed() {
			return c.write(batch[start:])
		}
		if err := c.write(batch[start:end]); err != nil {
			return err
		}
		start = end
	}
	return nil
}

func (c *Writer) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closeErr != nil
}

// write writes the urgent frames and a piece of a batch in one call.
func (c *Writer) write(piece []byte) error {
	c.mu.Lock()
	if len(c.urgent) > 0 {
		c.joined = append(append(c.joined[:0], c.urgent...), piece...)
		piece, c.urgent = c.joined, small(c.urgent)
		c.joined = small(c.joined)
	}
	c.mu.Unlock()
	_, err := c.w.Write(piece)
	return err
}

// small returns b's buffer for reuse, or nil if it is large.
func small(b []byte) []byte {
	if cap(b) > smallBufferSize {
		return nil
	}
	return b[:0]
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

// await waits for queued frames. After Close it returns false once the queue is drained.
func (c *Writer) await() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writingSince = time.Time{}
	for len(c.pending)+len(c.urgent) == 0 && c.closeErr == nil {
		c.filled.Wait()
	}
	return len(c.pending)+len(c.urgent) > 0
}

// take returns the frames of Append, and the ends of at least one piece. It reuses spareCuts.
func (c *Writer) take(spareCuts []int) (batch []byte, cuts []int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.cuts) == 0 || c.lastCutLocked() < len(c.pending) {
		c.cuts = append(c.cuts, len(c.pending))
	}
	batch, cuts = c.pending, c.cuts
	c.pending = c.spare
	c.cuts = spareCuts
	c.writingSince = c.pendingSince
	c.pendingSince = time.Time{}
	return batch, cuts
}

func (c *Writer) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeErr = err
	c.closeErr = fmt.Errorf("%w: %w", ErrClosed, err)
	c.pending = nil
	c.urgent = nil
}

var _ io.Closer = (*Writer)(nil)
