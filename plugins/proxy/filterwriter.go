package proxy

import (
	"bufio"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// A handlerWriter is the ResponseWriter of a handler behind the middleware. Like that of net/http, it holds the
// beginning of a body back. That yields the type and the length on which compression depends.
type handlerWriter struct {
	next    *gzipWriter
	visitor http.ResponseWriter // lies behind next
	request context.Context
	visit   *visit
	header  http.Header // the handler's; of later changes to it only trailers reach the visitor

	status    int      // 0 until the handler has responded
	head      []byte   // the body, until begun
	announced []string // the names of trailers
	begun     bool     // next has the header, or the connection is hijacked
	hijacked  bool
	replaced  bool // the visitor gets another body
}

// Header implements http.ResponseWriter.
func (w *handlerWriter) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter. It drops informational responses.
func (w *handlerWriter) WriteHeader(status int) {
	isInformational := status/100 == 1 && status != http.StatusSwitchingProtocols
	if w.status != 0 || isInformational {
		return
	}
	w.status = status
	if server, ok := w.visitor.(interface{ NoteHeldResponse(int) }); ok {
		server.NoteHeldResponse(status) // backend.HTTP must know whether a timeout cuts a response
	}

	h := w.next.Header()
	clear(h)
	maps.Copy(h, canonical(w.header))
	maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.HasPrefix(name, http.TrailerPrefix) })
	w.announced = announceTrailers(h)
	w.visit.filterResponse(status, h)

	switch {
	case status == http.StatusSwitchingProtocols:
		_ = w.begin()
	case isRedirect(status, h):
		w.head = []byte(announceStatusPage(status, h))
		w.replaced = true
	}
}

// Write implements http.ResponseWriter.
func (w *handlerWriter) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	switch {
	case w.replaced:
		return len(b), nil
	case w.begun:
		return w.next.Write(b)
	}
	held := min(len(b), minCompressed-len(w.head))
	w.head = append(w.head, b[:held]...)
	if len(w.head) < minCompressed {
		return held, nil
	}
	if err := w.begin(); err != nil {
		return 0, err
	}
	n, err := w.next.Write(b[held:])
	return held + n, err
}

// WriteString implements io.StringWriter.
func (w *handlerWriter) WriteString(s string) (int, error) { return w.Write([]byte(s)) }

// ReadFrom implements io.ReaderFrom. Some middleware passes on Hijack only together with it.
func (w *handlerWriter) ReadFrom(r io.Reader) (int64, error) {
	return io.Copy(struct{ io.Writer }{w}, r)
}

// begin passes on the header, and what has been held back.
func (w *handlerWriter) begin() error {
	if w.begun {
		return nil
	}
	w.begun = true
	h := w.next.Header()
	if _, hasType := h["Content-Type"]; !hasType && len(w.head) > 0 && h.Get("Content-Encoding") == "" {
		h.Set("Content-Type", http.DetectContentType(w.head))
	}
	w.next.WriteHeader(w.status)
	if len(w.head) == 0 {
		return nil
	}
	_, err := w.next.Write(w.head)
	return err
}

// finish is called when the handler has returned.
func (w *handlerWriter) finish(method string) {
	if w.hijacked {
		return
	}
	w.WriteHeader(http.StatusOK)

	trailers := handlerTrailers(w.header, w.announced)
	w.visit.filterResponseTrailers(trailers)
	if len(trailers) > 0 {
		_ = w.FlushError() // otherwise net/http gives a short body a length, and no chunks
	}

	h := w.next.Header()
	if _, hasLength := h["Content-Length"]; !w.begun && !hasLength && method != http.MethodHead {
		h.Set("Content-Length", strconv.Itoa(len(w.head))) // net/http removes it if the status allows no body
	}
	_ = w.begin() // fails only if the visitor is gone

	for name, values := range trailers {
		delete(h, name) // net/http would repeat an announced trailer's value from the header
		h[http.TrailerPrefix+name] = values
	}
}

// Flush implements http.Flusher.
func (w *handlerWriter) Flush() { _ = w.FlushError() }

// FlushError supports http.ResponseController.
func (w *handlerWriter) FlushError() error {
	w.WriteHeader(http.StatusOK)
	if err := w.begin(); err != nil {
		return err
	}
	return http.NewResponseController(w.next).Flush()
}

// Hijack implements http.Hijacker.
func (w *handlerWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.next.allows = nil // a hijacked connection bypasses the compressor
	if w.status != 0 {
		_ = w.begin()
	}
	conn, buffer, err := http.NewResponseController(w.visitor).Hijack()
	if err == nil {
		w.begun = true
		w.hijacked = true
	}
	return conn, buffer, err
}

// CloseNotify implements the deprecated http.CloseNotifier, which some web frameworks require.
func (w *handlerWriter) CloseNotify() <-chan bool {
	if notifier, ok := w.visitor.(interface{ CloseNotify() <-chan bool }); ok {
		return notifier.CloseNotify()
	}

	// Other middleware hides the method.
	gone := make(chan bool, 1)
	context.AfterFunc(w.request, func() { gone <- true })
	return gone
}

// SetReadDeadline supports http.ResponseController.
func (w *handlerWriter) SetReadDeadline(t time.Time) error {
	return http.NewResponseController(w.visitor).SetReadDeadline(t)
}

// SetWriteDeadline supports http.ResponseController.
func (w *handlerWriter) SetWriteDeadline(t time.Time) error {
	return http.NewResponseController(w.visitor).SetWriteDeadline(t)
}

// EnableFullDuplex supports http.ResponseController.
func (w *handlerWriter) EnableFullDuplex() error {
	return http.NewResponseController(w.visitor).EnableFullDuplex()
}

// Unwrap supports http.ResponseController.
func (w *handlerWriter) Unwrap() http.ResponseWriter { return w.next }

var (
	_ http.Flusher    = (*handlerWriter)(nil)
	_ http.Hijacker   = (*handlerWriter)(nil)
	_ io.ReaderFrom   = (*handlerWriter)(nil)
	_ io.StringWriter = (*handlerWriter)(nil)
)
