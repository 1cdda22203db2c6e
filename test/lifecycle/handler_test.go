package lifecycle

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A behavior is something that a handler can rely on under net/http. Both sides return what went wrong.
type behavior struct {
	name    string
	partial bool // the visitor never sends the end of its body
	handle  func(http.ResponseWriter, *http.Request) error
	visit   func(net.Conn, *bufio.Reader) error // follows the request; nil if the visitor only waits
}

type closeNotifier interface{ CloseNotify() <-chan bool }

func soon() time.Time { return time.Now().Add(50 * time.Millisecond) }

var behaviors = []behavior{
	{name: "optional methods", handle: func(w http.ResponseWriter, r *http.Request) error {
		defer r.Body.Close() // net/http requires that with full duplex
		_, ok := w.(interface {
			http.Flusher
			http.Hijacker
			closeNotifier
			io.ReaderFrom
			io.StringWriter
			FlushError() error
			SetReadDeadline(time.Time) error
			SetWriteDeadline(time.Time) error
			EnableFullDuplex() error
		})
		if !ok {
			return fmt.Errorf("%T lacks a method", w)
		}
		return http.NewResponseController(w).EnableFullDuplex()
	}},
	{name: "context of a quiet feed", visit: leaveAfterGreeting, handle: func(w http.ResponseWriter, r *http.Request) error {
		greet(w)
		<-r.Context().Done()
		return nil
	}},
	{name: "CloseNotify of a quiet feed", visit: leaveAfterGreeting, handle: func(w http.ResponseWriter, _ *http.Request) error {
		greet(w)
		<-w.(closeNotifier).CloseNotify()
		return nil
	}},
	{name: "CloseNotify after the body", visit: leaveAfterGreeting, handle: func(w http.ResponseWriter, r *http.Request) error {
		_, err := io.ReadAll(r.Body)
		greet(w)
		<-w.(closeNotifier).CloseNotify()
		return err
	}},
	{name: "visitor that stays", handle: func(w http.ResponseWriter, r *http.Request) error {
		greet(w)
		time.Sleep(500 * time.Millisecond)
		return r.Context().Err()
	}},
	{
		name: "hijack",
		handle: func(w http.ResponseWriter, r *http.Request) error {
			io.ReadAll(r.Body)
			w.Header().Set("Content-Type", "text/plain")
			w.Header().Set("Content-Length", "5000")
			w.WriteHeader(http.StatusOK)
			conn, buffered, err := w.(http.Hijacker).Hijack()
			if err != nil {
				return err
			}
			defer conn.Close()
			_, err = io.CopyN(conn, buffered, int64(len(greeting)))
			return err
		},
		visit: func(conn net.Conn, in *bufio.Reader) error {
			response, err := http.ReadResponse(in, nil)
			if err != nil {
				return err
			}
			io.WriteString(conn, greeting)
			return wantGreeting(response)
		},
	},
	{name: "read deadline", partial: true, handle: func(w http.ResponseWriter, r *http.Request) error {
		http.NewResponseController(w).SetReadDeadline(soon())
		_, err := io.ReadAll(r.Body)
		return wantTimeout(err)
	}},
	{name: "read deadline during a read", partial: true, handle: func(w http.ResponseWriter, r *http.Request) error {
		time.AfterFunc(time.Until(soon()), func() { http.NewResponseController(w).SetReadDeadline(time.Now()) })
		_, err := io.ReadAll(r.Body)
		return wantTimeout(err)
	}},
	{name: "read deadline after the body", handle: func(w http.ResponseWriter, r *http.Request) error {
		_, err := io.ReadAll(r.Body)
		http.NewResponseController(w).SetReadDeadline(soon())
		<-r.Context().Done()
		return err
	}},
	{name: "write deadline", handle: func(w http.ResponseWriter, _ *http.Request) error {
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(-time.Second))
		return wantTimeout(greet(w))
	}},
	{
		name: "error after an empty copy",
		handle: func(w http.ResponseWriter, _ *http.Request) error {
			io.Copy(w, iotest.ErrReader(os.ErrNotExist))
			w.WriteHeader(http.StatusNotFound)
			return nil
		},
		visit: func(_ net.Conn, in *bufio.Reader) error {
			response, err := http.ReadResponse(in, nil)
			if err == nil && response.StatusCode != http.StatusNotFound {
				return fmt.Errorf("status = %s, want 404", response.Status)
			}
			return err
		},
	},
}

const greeting = "hello"

func greet(w http.ResponseWriter) error {
	io.WriteString(w, greeting)
	return http.NewResponseController(w).Flush()
}

func wantGreeting(response *http.Response) (err error) {
	var body io.Reader = response.Body
	if response.Header.Get("Content-Encoding") == "gzip" {
		body, err = gzip.NewReader(body)
		if err != nil {
			return err
		}
	}

	got := make([]byte, len(greeting))
	if _, err := io.ReadFull(body, got); string(got) != greeting {
		return fmt.Errorf("body = %q, %v; want %q", got, err, greeting)
	}
	return nil
}

func leaveAfterGreeting(conn net.Conn, in *bufio.Reader) error {
	defer conn.Close()
	response, err := http.ReadResponse(in, nil)
	if err != nil {
		return err
	}
	return wantGreeting(response)
}

func wantTimeout(err error) error {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("error = %v, want a timeout", err)
	}
	return nil
}

const postHeader = "POST / HTTP/1.1\r\nHost: site.i2p\r\nAccept-Encoding: gzip\r\n"

var requests = map[string]string{
	"no body":      "GET / HTTP/1.1\r\nHost: site.i2p\r\nAccept-Encoding: gzip\r\n\r\n",
	"small body":   postHeader + "Content-Length: 8\r\n\r\nquestion",
	"large body":   postHeader + "Content-Length: 20000\r\n\r\n" + strings.Repeat("x", 20000),
	"chunked body": postHeader + "Transfer-Encoding: chunked\r\n\r\n8\r\nquestion\r\n0\r\n\r\n",
}

// A server serves a handler, and returns a visitor's connection.
type server func(*testing.T, http.Handler) net.Conn

var servers = map[string]server{
	"TCP": func(t *testing.T, h http.Handler) net.Conn {
		control := httptest.NewServer(h)
		t.Cleanup(control.Close)
		return testkit.Must(net.Dial("tcp", control.Listener.Addr().String()))
	},
	"backend.HTTP": func(t *testing.T, h http.Handler) net.Conn { return dialService(t, backend.HTTP(0, h)) },
	"proxy.Filter": func(t *testing.T, h http.Handler) net.Conn {
		return dialService(t, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
			return backend.HTTP(0, testkit.Must(proxy.Filter{}.Wrap(node, h))).Serve(ctx, node)
		}))
	},
}

func dialService(t *testing.T, service backend.Service) (conn net.Conn) {
	world := servicetest.Start(t, service, servicetest.Options{Frontends: 1})
	visitor := world.Remote()
	await(t, "the service's port", func() (err error) {
		conn, err = visitor.DialContext(t.Context(), "i2p", world.Address(80))
		return err
	})
	return conn
}

// TestHandlers checks that a handler behaves as under net/http, which is the control.
func TestHandlers(t *testing.T) {
	switches.SkipUnlessSlow(t)
	var checks sync.WaitGroup
	defer checks.Wait()
	for serverName, serve := range servers {
		for requestName, request := range requests {
			for _, b := range behaviors {
				if b.partial && !strings.HasPrefix(request, postHeader) {
					continue
				}
				name := serverName + "/" + requestName + "/" + b.name
				checks.Go(func() { t.Run(name, func(t *testing.T) { b.check(t, serve, request) }) })
			}
		}
	}
}

func (b behavior) check(t *testing.T, serve server, request string) {
	const handlerTimeout = 2 * time.Minute // less than the timeout of a stalled body
	result := make(chan error, 1)
	conn := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { result <- b.handle(w, r) }))
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(timeout))

	if b.partial {
		request = request[:len(request)-len("0\r\n\r\n")]
	}
	io.WriteString(conn, request)
	if b.visit != nil {
		if err := b.visit(conn, bufio.NewReader(conn)); err != nil {
			t.Errorf("visitor: %v", err)
		}
	}

	select {
	case err := <-result:
		if err != nil {
			t.Errorf("handler: %v", err)
		}
	case <-time.After(handlerTimeout):
		t.Error("the handler still waits")
	}
}

// TestStalledBodyCutsItsEcho checks the timeout that is too long for TestCuts. The filter still holds the
// beginning of the response then.
func TestStalledBodyCutsItsEcho(t *testing.T) {
	for _, name := range []string{"backend.HTTP", "proxy.Filter"} {
		synctest.Test(t, func(t *testing.T) {
			conn := servers[name](t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }))
			defer conn.Close()

			io.WriteString(conn, postHeader+"Content-Length: 8\r\n\r\nhalf")
			if response, err := io.ReadAll(conn); err == nil {
				t.Errorf("%s: the response %q ended normally, want a reset", name, response)
			}
		})
	}
}
