package backend

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"regexp"
	"sync/atomic"
)

// net/http adds a Date header, which reveals the machine's clock. A datelessWriter suppresses the
// header in a handler's responses. An httpConn suppresses it in the response that net/http sends
// without calling the handler.

// A datelessWriter sends a Date header only if the handler has set it. That holds even if the
// handler has cleared the header map, as httputil.ReverseProxy does. A datelessWriter implements
// the same optional methods as net/http's ResponseWriter, and counts the response.
type datelessWriter struct {
	http.ResponseWriter
	counter *requestCounter
}

// beginResponse is called before anything is written.
func (w datelessWriter) beginResponse(status int) {
	w.prepareHeader()
	w.counter.count(status)
}

// prepareHeader omits the date. It also restores the usual spelling of ETag, the only one that i2pd's
// address book finds.
func (w datelessWriter) prepareHeader() {
	if tag, ok := w.Header()["Etag"]; ok {
		delete(w.Header(), "Etag")
		w.Header()["ETag"] = tag
	}
	if _, ok := w.Header()["Date"]; !ok {
		w.Header()["Date"] = nil
	}
}

// WriteHeader implements http.ResponseWriter. It drops informational responses, because the HTTP proxies of
// i2pd and Java I2P take the first header for the response.
func (w datelessWriter) WriteHeader(status int) {
	if status/100 == 1 && status != http.StatusSwitchingProtocols {
		return
	}
	w.beginResponse(status)
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w datelessWriter) Write(b []byte) (int, error) {
	w.beginResponse(http.StatusOK)
	return w.ResponseWriter.Write(b)
}

// WriteString implements io.StringWriter.
func (w datelessWriter) WriteString(s string) (int, error) {
	w.beginResponse(http.StatusOK)
	return io.WriteString(w.ResponseWriter, s)
}

// ReadFrom implements io.ReaderFrom.
func (w datelessWriter) ReadFrom(r io.Reader) (int64, error) {
	w.beginResponse(http.StatusOK)
	return io.Copy(w.ResponseWriter, r)
}

// Flush implements http.Flusher.
func (w datelessWriter) Flush() { _ = w.FlushError() }

// FlushError is for http.ResponseController.
func (w datelessWriter) FlushError() error {
	w.beginResponse(http.StatusOK)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Hijack implements http.Hijacker. It returns the stream itself.
func (w datelessWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffer, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if wrapped, ok := conn.(*httpConn); ok {
		conn = wrapped.Conn
		w.counter.count(http.StatusSwitchingProtocols)
	}
	return conn, buffer, err
}

// CloseNotify implements the deprecated http.CloseNotifier, which some web frameworks require.
func (w datelessWriter) CloseNotify() <-chan bool {
	return w.ResponseWriter.(interface{ CloseNotify() <-chan bool }).CloseNotify()
}

// Unwrap is for http.ResponseController.
func (w datelessWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// An httpListener accepts httpConns.
type httpListener struct{ net.Listener }

func (l httpListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: conn}, nil
}

// An httpConn removes the Date header from the response that net/http itself sends for an unknown
// Expect header. net/http sends that response in a single write.
type httpConn struct {
	net.Conn
	handled atomic.Bool // the current request has reached the handler
}

var dateLine = regexp.MustCompile(`\r\nDate: [^\r]*`)

func (c *httpConn) Write(b []byte) (int, error) {
	if c.handled.Load() {
		return c.Conn.Write(b)
	}
	if _, err := c.Conn.Write(dateLine.ReplaceAll(b, nil)); err != nil {
		return 0, err
	}
	return len(b), nil
}

// CloseWrite closes the sending direction if the stream supports that. net/http calls it after
// refusing a request, so that the response is not lost in a reset.
func (c *httpConn) CloseWrite() error {
	if closer, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return closer.CloseWrite()
	}
	return nil
}

var (
	_ http.Flusher  = datelessWriter{}
	_ http.Hijacker = datelessWriter{}
	_ io.ReaderFrom = datelessWriter{}
)
