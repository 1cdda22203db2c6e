package relay

import (
	"bufio"
	"net"
	"net/http"
	"net/http/httptrace"
)

// Hijack takes over the connection of r, and guards it. Unless r has a body, which another goroutine may be
// reading, the Conn begins with what the client has already sent after its header.
func Hijack(w http.ResponseWriter, r *http.Request) (*Conn, error) {
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, err
	}

	c := Guard(conn)
	if r.ContentLength == 0 {
		c.early, _ = buffered.Peek(buffered.Reader.Buffered())
	}
	return c, nil
}

// GuardUpgrades guards both connections when an httputil.ReverseProxy switches protocols, as for a WebSocket.
// That would otherwise close them normally after any failure. Its transport must dial connections from Wrap.
func GuardUpgrades(proxy http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			proxy.ServeHTTP(w, r)
			return
		}

		u := &upgradeWriter{ResponseWriter: w, request: r}
		trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { u.server = got.Conn.(*Conn) }}
		proxy.ServeHTTP(u, r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
	})
}

// An upgradeWriter is the ResponseWriter of a request that may switch protocols.
type upgradeWriter struct {
	http.ResponseWriter
	request *http.Request
	server  *Conn
}

// Hijack implements http.Hijacker.
func (w *upgradeWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.server.setIncomplete(true)
	client, err := Hijack(w.ResponseWriter, w.request)
	if err != nil {
		return nil, nil, err
	}
	return client, bufio.NewReadWriter(bufio.NewReader(client), bufio.NewWriter(client)), nil
}

// Unwrap supports http.ResponseController.
func (w *upgradeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

var _ http.Hijacker = (*upgradeWriter)(nil)
