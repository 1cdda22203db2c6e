package memconn

import (
	"cmp"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// bufferSize is the number of bytes buffered in each direction. Writers block when the buffer is
// full.
const bufferSize = 256 << 10

// A pipe is one direction of a connection. It blocks only on its condition variable, which
// testing/synctest treats as durably blocking.
type pipe struct {
	mu        sync.Mutex
	changed   sync.Cond
	buf       []byte // buf[next:] is unread
	next      int
	lastBurst time.Time // when buf was last drained after being over a quarter full
	eof       bool      // the writer closed: reads return io.EOF once buf is empty
	readErr   error     // returned by reads
	// writeErr is returned by writes.
	writeErr error
}

func newPipe() *pipe {
	p := &pipe{}
	p.changed.L = &p.mu
	return p
}

// read blocks until data is available, the pipe is closed, or d expires.
func (p *pipe) read(b []byte, d *deadline) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.readErr != nil:
			return 0, p.readErr
		case d.expired:
			return 0, os.ErrDeadlineExceeded
		case p.next < len(p.buf):
			return p.readLocked(b), nil
		case p.eof:
			return 0, io.EOF
		}
		p.changed.Wait()
	}
}

func (p *pipe) readLocked(b []byte) int {
	n := copy(b, p.buf[p.next:])
	p.next += n
	if p.next == len(p.buf) {
		p.emptyLocked()
	}
	p.changed.Broadcast()
	return n
}

const (
	// smallBufferSize is the size in bytes up to which a buffer is always reused.
	smallBufferSize = 64 << 10
	// shrinkDelay is how long a larger buffer is kept after it was last over a quarter full.
	shrinkDelay = 5 * time.Second
)

// emptyLocked resets buf, and releases it if it is larger than needed.
func (p *pipe) emptyLocked() {
	underused := len(p.buf) <= cap(p.buf)/4
	large := cap(p.buf) > smallBufferSize
	p.buf = p.buf[:0]
	p.next = 0
	switch {
	case !large:
	case !underused:
		p.lastBurst = time.Now()
	case time.Since(p.lastBurst) >= shrinkDelay:
		p.buf = nil
	}
}

// write blocks while the buffer is full.
func (p *pipe) write(b []byte, d *deadline) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	written := 0
	for {
		switch {
		case p.writeErr != nil:
			return written, p.writeErr
		case d.expired:
			return written, os.ErrDeadlineExceeded
		}
		n := min(bufferSize-(len(p.buf)-p.next), len(b)-written)
		p.appendLocked(b[written : written+n])
		if written += n; written == len(b) {
			return written, nil
		}
		p.changed.Wait()
	}
}

// appendLocked appends b to the buffer, first moving unread data to the front if it needs room.
func (p *pipe) appendLocked(b []byte) {
	if len(b) == 0 {
		return
	}
	if p.next > 0 && len(p.buf)+len(b) > cap(p.buf) {
		p.buf = p.buf[:copy(p.buf, p.buf[p.next:])]
		p.next = 0
	}
	p.buf = append(p.buf, b...)
	p.changed.Broadcast()
}

// endWrite closes the writing side. Buffered data can still be read.
func (p *pipe) endWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.eof = true
	p.setErrorsLocked(nil, net.ErrClosed)
}

// endRead closes the reading side. Unread data is lost.
func (p *pipe) endRead() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.setErrorsLocked(net.ErrClosed, syscall.EPIPE)
}

// reset fails both sides of the pipe immediately.
func (p *pipe) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.setErrorsLocked(syscall.ECONNRESET, syscall.ECONNRESET)
}

// setErrorsLocked keeps the first error of each side.
func (p *pipe) setErrorsLocked(read, write error) {
	p.readErr = cmp.Or(p.readErr, read)
	p.writeErr = cmp.Or(p.writeErr, write)
	p.changed.Broadcast()
}

// A deadline wakes the goroutines that wait on a pipe. It is guarded by the pipe's mu. Its timer is
// reused, since servers set a deadline for every write.
type deadline struct {
	at      time.Time // zero if unset
	expired bool
	timer   *time.Timer
}

func (p *pipe) setDeadline(d *deadline, t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	left := time.Until(t)
	d.at = t
	d.expired = !t.IsZero() && left <= 0
	switch {
	case t.IsZero() || d.expired:
		if d.timer != nil {
			d.timer.Stop()
		}
		if d.expired {
			p.changed.Broadcast()
		}
	case d.timer == nil:
		d.timer = time.AfterFunc(left, func() { p.expire(d) })
	default:
		d.timer.Reset(left)
	}
}

// expire runs when the timer fires. It checks the deadline again, since that may have changed after
// it was too late to stop the timer.
func (p *pipe) expire(d *deadline) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.at.IsZero() {
		return
	}
	if left := time.Until(d.at); left > 0 {
		d.timer.Reset(left)
		return
	}
	d.expired = true
	p.changed.Broadcast()
}
