package proxy

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/conceal"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// A world is a running Service and one visitor. The targets are real sockets, so the streams are
// sockets too.
type world struct {
	t       testing.TB
	log     logtest.Buffer
	site    i2p.Destination
	visitor *i2p.Addr
	addr    string
	stop    context.CancelFunc
	done    chan error
}

func newWorld(t testing.TB, s backend.Service) *world { return newReportingWorld(t, s, nil) }

// newReportingWorld is like newWorld, but sends the service's health reports to reports unless that is
// nil.
func newReportingWorld(t testing.TB, s backend.Service, reports chan error) *world {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &world{t: t, site: testkit.Keys(t).Destination, visitor: i2p.NewAddr(keys.Destination, 4321), addr: ln.Addr().String(), done: make(chan error, 1)}
	ctx, cancel := context.WithCancel(context.Background())
	w.stop = cancel
	var host backend.Node = node{w: w, ln: ln}
	if reports != nil {
		host = reporter{node{w: w, ln: ln}, reports}
	}
	go func() { w.done <- s.Serve(ctx, host) }()
	t.Cleanup(func() {
		cancel()
		if err := <-w.done; err != nil {
			t.Errorf("Serve: %v", err)
		}
		if strings.Contains(w.log.String(), w.visitor.Hash.Base32()) {
			t.Errorf("log contains the visitor's address:\n%s", w.log.String())
		}
	})
	return w
}

// A node is a backend.Node whose only port is ln.
type node struct {
	backend.Node
	w  *world
	ln net.Listener
}

func (n node) Listen(uint16) (net.Listener, error) { return listener{n.ln, n.w}, nil }

func (n node) Destination() i2p.Destination { return n.w.site }

func (node) TagKey() []byte { return testTagKey() }

func testTagKey() []byte { return []byte("the key of all test sites") }

// sealed returns a target's tag as the visitor receives it.
func sealed(tag string) string {
	h := http.Header{"Etag": {tag}}
	(&conceal.Exchange{Site: conceal.NewSite(nil, testTagKey)}).FilterResponse(h)
	return canonical(h).Get("Etag")
}

func (n node) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(&n.w.log, nil)) }

type listener struct {
	net.Listener
	w *world
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return stream{c.(*net.TCPConn), l.w}, nil
}

// A stream is a socket that reports the visitor's I2P address as its remote address.
type stream struct {
	*net.TCPConn
	w *world
}

func (s stream) RemoteAddr() net.Addr { return s.w.visitor }

func (s stream) Reset() error { return s.SetLinger(0) }

// dial opens a stream.
func (w *world) dial() *net.TCPConn {
	w.t.Helper()
	conn, err := net.Dial("tcp", w.addr)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { conn.Close() })
	return conn.(*net.TCPConn)
}

// do sends a request and returns the response and its body.
func (w *world) do(r *http.Request) (*http.Response, string) {
	w.t.Helper()
	r.URL.Scheme, r.URL.Host, r.RequestURI = "http", w.addr, ""
	client := &http.Client{
		Transport:     &http.Transport{DisableKeepAlives: true, DisableCompression: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(r)
	if err != nil {
		w.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		w.t.Fatal(err)
	}
	return resp, string(body)
}

// get requests a path with the site's address as Host, as routers do.
func (w *world) get(path string, header ...string) (*http.Response, string) {
	w.t.Helper()
	r, err := http.NewRequest("GET", "http://"+w.site.Base32()+path, nil)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, line := range header {
		name, value, _ := strings.Cut(line, ": ")
		r.Header[name] = append(r.Header[name], value)
	}
	return w.do(r)
}
