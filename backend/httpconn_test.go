package backend_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

// withRequest sends a request to a handler in virtual time, and passes the visitor's stream to visit.
func withRequest(t *testing.T, request string, h http.HandlerFunc, visit func(*testing.T, net.Conn)) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		defer r.serve(backend.HTTP(80, h))()
		conn := r.dial(r.net.NewRemote(0, false), 80)
		defer conn.Close()

		io.WriteString(conn, request)
		visit(t, conn)
	})
}

func readPage(conn net.Conn) (string, error) {
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", err
	}
	page, err := io.ReadAll(response.Body)
	return string(page), err
}

func writeRow(w http.ResponseWriter) {
	io.WriteString(w, "row")
	w.(http.Flusher).Flush()
}

const halfPost = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 8\r\n\r\nhalf"

func TestOnlyWholeResponsesEndNormally(t *testing.T) {
	for name, test := range map[string]struct {
		request string
		isWhole bool
		handler http.HandlerFunc
	}{
		"write deadline": {"GET / HTTP/1.0\r\n\r\n", false, func(w http.ResponseWriter, _ *http.Request) {
			writeRow(w)
			http.NewResponseController(w).SetWriteDeadline(time.Now())
			writeRow(w)
		}},
		"abort without chunks": {"GET / HTTP/1.1\r\nHost: x\r\n\r\n", false, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Transfer-Encoding", "identity")
			writeRow(w)
			panic(http.ErrAbortHandler)
		}},
		"echo of a stalled body": {halfPost, false, func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }},
		"answer to a stalled body": {halfPost, true, func(w http.ResponseWriter, r *http.Request) {
			io.ReadAll(r.Body)
			writeRow(w)
		}},
		"own read deadline": {halfPost, true, func(w http.ResponseWriter, r *http.Request) {
			http.NewResponseController(w).SetReadDeadline(time.Now().Add(time.Minute))
			io.Copy(w, r.Body)
		}},
		"long feed that ignores a stalled body": {halfPost, true, func(w http.ResponseWriter, r *http.Request) {
			writeRow(w)
			time.Sleep(time.Hour)
			if r.Context().Err() != nil {
				panic(http.ErrAbortHandler)
			}
		}},
	} {
		withRequest(t, test.request, test.handler, func(t *testing.T, conn net.Conn) {
			if page, err := readPage(conn); (err == nil) != test.isWhole {
				t.Errorf("%s: response = %q, %v; want a normal end: %t", name, page, err, test.isWhole)
			}
		})
	}
}

// A listenerNode is a Node whose only port is open already.
type listenerNode struct {
	backend.Node
	ln net.Listener
}

func (n listenerNode) Listen(uint16) (net.Listener, error) { return n.ln, nil }

// TestEndOfServiceResetsResponses has a handler that returns when it is canceled.
func TestEndOfServiceResetsResponses(t *testing.T) {
	feed := backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		writeRow(w)
		<-r.Context().Done()
	}))
	for _, protocol := range []string{"HTTP/1.0", "HTTP/1.1"} {
		for _, losesPort := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil)
				defer r.stop()
				ln := testkit.Must(r.host.Listen(80))
				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				defer stop()
				go feed.Serve(ctx, listenerNode{r.host, ln})

				conn := r.dial(r.net.NewRemote(0, false), 80)
				defer conn.Close()
				io.WriteString(conn, "GET / "+protocol+"\r\nHost: x\r\n\r\n")
				if losesPort {
					time.AfterFunc(10*time.Second, func() { ln.Close() })
				}
				if _, err := io.ReadAll(conn); err == nil {
					t.Errorf("%s, port lost: %t: the stream ended normally, want a reset", protocol, losesPort)
				}
			})
		}
	}
}
