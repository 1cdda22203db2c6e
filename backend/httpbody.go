package backend

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// bodyStallTimeout is how long a request's body may stall: long enough for a router failover.
	bodyStallTimeout = 3 * time.Minute
	// minBodyRate is the lowest rate of a body, in bytes per second, as in Apache's mod_reqtimeout. A
	// stream reaches it with one packet in three seconds.
	minBodyRate = 500
	// smallBody is the size up to which an unread body is drained, so that the connection can be
	// reused. Such a body arrives with the header.
	smallBody = 4 << 10
	// refusedBodyTimeout is how long a client may keep sending a body that the handler has not read.
	refusedBodyTimeout = 5 * time.Second
	// maxReadAhead is how much of a body net/http would discard when the response begins.
	maxReadAhead = 256 << 10
	// readAheadDelay spares the handlers that return, or hijack, right after they have responded.
	readAheadDelay = 250 * time.Millisecond
)

// largeReadAheads limits the bodies of this process of which more than smallBody is read ahead, since
// that memory is outside the limits of the streams.
var largeReadAheads = semaphore.NewWeighted(64)

// A requestBody fails at the handler's read deadline, or once it is bodyStallTimeout behind minBodyRate. Only the
// time in Read counts for that, so a slow handler does not fail it.
//
// net/http notices that a visitor has left only after the end of the body, which it usually discards when the
// response begins. Our handlers may still read it then, so a requestBody reads ahead into memory instead.
type requestBody struct {
	source          io.ReadCloser
	conn            net.Conn
	size            int64 // negative if unknown
	expectsContinue bool  // the client sent "Expect: 100-continue"
	readStarted     atomic.Bool

	mu       sync.Mutex
	idle     sync.Cond // signaled when busy is cleared
	busy     bool      // source is in use, without the lock
	err      error     // the last result of source
	closed   bool
	detached bool // the connection's deadline is no longer ours to set

	waiters  int       // the handler's calls of Read and Close; the deadlines apply only during those
	deadline time.Time // the handler's; zero if it has none
	stallAt  time.Time
	behind   time.Duration

	status      int  // of the response; 0 until that has begun
	cutResponse bool // see hasCutResponse

	ahead       bytes.Buffer
	aheadTimer  *time.Timer
	isLarge     bool // counted in largeReadAheads
	handlerOnly bool // nothing is read ahead any more
}

func newRequestBody(r *http.Request, conn net.Conn) *requestBody {
	b := &requestBody{
		source:          r.Body,
		conn:            conn,
		size:            r.ContentLength,
		expectsContinue: strings.EqualFold(r.Header.Get("Expect"), "100-continue"),
	}
	b.idle.L = &b.mu
	return b
}

func (b *requestBody) Read(p []byte) (int, error) {
	b.readStarted.Store(true)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return 0, http.ErrBodyReadAfterClose
	}
	if errors.Is(b.err, os.ErrDeadlineExceeded) {
		b.err = nil // the handler may have extended its deadline
	}
	if b.err == nil {
		b.beginWaitLocked()
		defer b.endWaitLocked()
	}

	began := time.Now()
	n, err := b.readLocked(p)
	b.behind = max(0, b.behind+time.Since(began)-time.Duration(n)*time.Second/minBodyRate)

	hasStalled := errors.Is(err, os.ErrDeadlineExceeded) && !time.Now().Before(b.stallAt)
	if hasStalled && b.status != 0 && b.status < http.StatusBadRequest {
		b.cutResponse = true
	}
	return n, err
}

// readLocked returns what was read ahead, and then reads the source. It repeats the source's error, whereas
// net/http would follow io.ErrUnexpectedEOF with io.EOF.
func (b *requestBody) readLocked(p []byte) (n int, err error) {
	for b.busy && b.ahead.Len() == 0 {
		b.idle.Wait()
	}
	if b.ahead.Len() > 0 {
		return b.ahead.Read(p)
	}
	if b.err == nil {
		b.useSourceLocked(func() { n, err = b.source.Read(p) })
		b.err = err
	}
	return n, b.err
}

// Close drains the body, as far as net/http does.
func (b *requestBody) Close() (err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.stopReadAheadLocked()
	if b.err == nil {
		b.beginWaitLocked()
		defer b.endWaitLocked()
	}

	b.awaitIdleLocked()
	if b.err == nil {
		b.useSourceLocked(func() { err = b.source.Close() })
		b.err = err
	}
	return err
}

// hasFailed reports whether a read, or Close, has failed before the end of the body.
func (b *requestBody) hasFailed() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err != nil && b.err != io.EOF
}

// useSourceLocked calls use without the lock. The source must be idle.
func (b *requestBody) useSourceLocked(use func()) {
	b.busy = true
	b.mu.Unlock()
	defer func() {
		b.mu.Lock()
		b.busy = false
		b.idle.Broadcast()
	}()
	use()
}

func (b *requestBody) awaitIdleLocked() {
	for b.busy {
		b.idle.Wait()
	}
}

func (b *requestBody) beginWaitLocked() {
	if b.waiters == 0 {
		b.stallAt = time.Now().Add(bodyStallTimeout - b.behind)
	}
	b.waiters++
	_ = b.applyDeadlineLocked() // if the connection is closed, the read fails too
}

func (b *requestBody) endWaitLocked() {
	b.waiters--
	_ = b.applyDeadlineLocked()
}

// applyDeadlineLocked gives the connection the earlier of both deadlines while the handler waits, and otherwise none.
func (b *requestBody) applyDeadlineLocked() error {
	switch {
	case b.detached:
		return nil
	case b.waiters == 0:
		return b.conn.SetReadDeadline(time.Time{})
	case !b.deadline.IsZero() && b.deadline.Before(b.stallAt):
		return b.conn.SetReadDeadline(b.deadline)
	}
	return b.conn.SetReadDeadline(b.stallAt)
}

// setDeadline sets the handler's read deadline.
func (b *requestBody) setDeadline(t time.Time) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	isConsumed := b.err == io.EOF && b.ahead.Len() == 0
	if isConsumed || b.detached { // as without a body
		return b.conn.SetReadDeadline(t)
	}

	b.deadline = t
	return b.applyDeadlineLocked()
}

// noteResponse records that the handler has begun its response.
func (b *requestBody) noteResponse(status int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.status = status
}

// hasCutResponse reports whether the body has stalled in the middle of a successful response. That cancels the
// request's context, and a handler that then returns would end its response normally.
func (b *requestBody) hasCutResponse() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cutResponse
}

// isWorthDraining reports whether the connection should wait for the rest of the body, and then take another request.
func (b *requestBody) isWorthDraining() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err != nil {
		return b.err == io.EOF
	}

	awaitsContinue := b.expectsContinue && !b.readStarted.Load()
	return !awaitsContinue && b.size >= 0 && b.size <= smallBody
}

// startReadAhead is called once, when the response's header is final.
func (b *requestBody) startReadAhead() {
	b.mu.Lock()
	defer b.mu.Unlock()
	isTooLarge := b.size > maxReadAhead && !b.readStarted.Load()
	if b.err == nil && !b.handlerOnly && !isTooLarge {
		b.aheadTimer = time.AfterFunc(readAheadDelay, b.readAhead)
	}
}

func (b *requestBody) readAhead() {
	chunk := make([]byte, smallBody)
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		b.awaitIdleLocked()
		if b.handlerOnly || b.err != nil || !b.reserveRoomLocked() {
			return
		}

		var n int
		var err error
		b.useSourceLocked(func() { n, err = b.source.Read(chunk) })
		b.ahead.Write(chunk[:n])
		b.err = err
	}
}

// reserveRoomLocked reports whether there is memory for reading further ahead.
func (b *requestBody) reserveRoomLocked() bool {
	if b.ahead.Len() <= smallBody {
		return true
	}
	if !b.isLarge {
		b.isLarge = largeReadAheads.TryAcquire(1)
	}
	return b.isLarge && b.ahead.Len() <= maxReadAhead
}

// leaveToHandler is for a handler that announces that it will read the body during its response.
func (b *requestBody) leaveToHandler() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stopReadAheadLocked()
}

func (b *requestBody) stopReadAheadLocked() {
	b.handlerOnly = true
	if b.aheadTimer != nil {
		b.aheadTimer.Stop()
	}
}

// detach interrupts a pending read, and leaves the connection's deadline to the caller.
func (b *requestBody) detach() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.detachLocked()
}

func (b *requestBody) detachLocked() {
	b.stopReadAheadLocked()
	if b.isLarge {
		b.isLarge = false
		largeReadAheads.Release(1)
	}

	b.detached = true
	if b.busy {
		_ = b.conn.SetReadDeadline(time.Now())
		b.awaitIdleLocked()
	}
}

// release leaves the rest of the body to net/http, which drains it before it closes the connection.
func (b *requestBody) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	isDrained := b.closed && !b.busy && b.err == nil
	b.closed = true
	b.detachLocked() // net/http would interrupt a pending read too, but then remove the deadline

	switch {
	case isDrained, b.err == io.EOF: // a deadline could cancel the contexts of later requests
	case b.err == nil:
		_ = b.conn.SetReadDeadline(time.Now().Add(refusedBodyTimeout))
	default:
		_ = b.conn.SetReadDeadline(time.Now())
	}
}

var _ io.ReadCloser = (*requestBody)(nil)
