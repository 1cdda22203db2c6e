package backend

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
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
)

// A stallBody is a request body that fails once it is bodyStallTimeout behind minBodyRate. Only the
// time in Read counts, so a slow handler does not fail it.
type stallBody struct {
	io.ReadCloser
	control     *http.ResponseController
	readStarted atomic.Bool
	readDone    atomic.Bool // a read has returned an error, or io.EOF
	complete    atomic.Bool // a read has returned io.EOF
	behind      time.Duration
}

func (b *stallBody) setReadTimeout(timeout time.Duration) {
	_ = b.control.SetReadDeadline(time.Now().Add(timeout))
}

func (b *stallBody) Read(p []byte) (int, error) {
	b.readStarted.Store(true)
	if !b.readDone.Load() { // after the body's EOF, net/http reads only to detect a closed connection
		b.setReadTimeout(bodyStallTimeout - b.behind)
	}
	began := time.Now()
	n, err := b.ReadCloser.Read(p)
	b.behind = max(0, b.behind+time.Since(began)-time.Duration(n)*time.Second/minBodyRate)
	if err != nil {
		b.complete.Store(err == io.EOF)
		b.readDone.Store(true)
	}
	return n, err
}

// An earlyResponseWriter is a ResponseWriter for a request whose body may not have arrived yet. Only
// the handler reads that body: by default net/http would discard up to 256 KiB of it when the response
// begins. An earlyResponseWriter sets "Connection: close" if the rest of the body is not worth waiting
// for.
type earlyResponseWriter struct {
	http.ResponseWriter
	body            *stallBody
	size            int64 // length of the body; negative if unknown
	expectsContinue bool  // the client sent "Expect: 100-continue"
	headerWritten   bool
	closing         bool // the response has "Connection: close"
	hijacked        bool
}

// newEarlyResponseWriter wraps r.Body in a stallBody, and returns the ResponseWriter to use for r.
func newEarlyResponseWriter(w http.ResponseWriter, r *http.Request) *earlyResponseWriter {
	body := &stallBody{ReadCloser: r.Body, control: http.NewResponseController(w)}
	_ = body.control.EnableFullDuplex() // net/http's own ResponseWriter supports it
	body.setReadTimeout(bodyStallTimeout)
	r.Body = body
	return &earlyResponseWriter{
		ResponseWriter: w, body: body, size: r.ContentLength, expectsContinue: strings.EqualFold(r.Header.Get("Expect"), "100-continue"),
	}
}

func (w *earlyResponseWriter) prepareHeader(status int) {
	if w.headerWritten || (status < 200 && status != http.StatusSwitchingProtocols) {
		return
	}
	w.headerWritten = true
	continueNotSent := w.expectsContinue && !w.body.readStarted.Load()
	mayBeLarge := w.size < 0 || w.size > smallBody
	ended := w.body.readDone.Load()
	w.closing = !w.body.complete.Load() && (ended || continueNotSent || mayBeLarge)
	if w.closing || w.expectsContinue { // after 100 Continue, i2pd's proxy would not filter further requests
		w.Header().Set("Connection", "close")
	}
}

// finish disposes of the rest of the body after the handler has returned.
func (w *earlyResponseWriter) finish() {
	if w.hijacked {
		return
	}
	w.prepareHeader(http.StatusOK) // if the handler wrote nothing
	if w.body.complete.Load() {
		return
	}
	if w.closing {
		w.body.setReadTimeout(refusedBodyTimeout)
		return
	}

	// Closing a body drains it. If that fails, the next request would begin in the middle of this one.
	if w.body.Close() != nil {
		_ = w.body.control.Flush()
		panic(http.ErrAbortHandler)
	}
}

// WriteHeader implements http.ResponseWriter.
func (w *earlyResponseWriter) WriteHeader(status int) {
	w.prepareHeader(status)
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *earlyResponseWriter) Write(b []byte) (int, error) {
	w.prepareHeader(http.StatusOK)
	return w.ResponseWriter.Write(b)
}

// Flush implements http.Flusher.
func (w *earlyResponseWriter) Flush() { _ = w.FlushError() }

// FlushError is for http.ResponseController.
func (w *earlyResponseWriter) FlushError() error {
	w.prepareHeader(http.StatusOK)
	return w.body.control.Flush()
}

// Hijack implements http.Hijacker.
func (w *earlyResponseWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.hijacked = true
	return w.body.control.Hijack()
}

// Unwrap is for http.ResponseController.
func (w *earlyResponseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

var (
	_ io.Reader     = (*stallBody)(nil)
	_ http.Flusher  = (*earlyResponseWriter)(nil)
	_ http.Hijacker = (*earlyResponseWriter)(nil)
)
