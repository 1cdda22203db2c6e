package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// startTarget starts a local HTTP server.
func startTarget(t *testing.T, handle http.HandlerFunc) *httptest.Server {
	server := httptest.NewServer(handle)
	t.Cleanup(server.Close)
	return server
}

// rawTarget answers the first request with response, and delivers the request's raw header on got.
func rawTarget(t *testing.T, response string) (url string, got <-chan string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	requests := make(chan string, 1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		var header strings.Builder
		for in := bufio.NewReader(conn); !strings.HasSuffix(header.String(), "\r\n\r\n"); {
			b, err := in.ReadByte()
			if err != nil {
				return
			}
			header.WriteByte(b)
		}
		requests <- header.String()
		io.WriteString(conn, response)
	}()
	t.Cleanup(func() {
		ln.Close()
		<-done
	})
	return "http://" + ln.Addr().String(), requests
}

// TestRequestHeaders checks the exact header that the target receives from a visitor who forges
// identity headers.
func TestRequestHeaders(t *testing.T) {
	target, got := rawTarget(t, "HTTP/1.1 204 No Content\r\n\r\n")
	w := newWorld(t, &Service{Target: target})
	w.get("/a%2Fb?c;d=%zz",
		"X-I2P-DestHash: me", "X-I2p-DestB32: me", "x-i2p-destb64: me", "X-I2P-Other: me", "X_I2P_DestB32: me", "X-I2P_DestHash: me",
		"Connection: X-I2P-DestHash, X-I2P-DestB32, X-Listed", "X-Listed: me",
		"X-Forwarded-For: me", "x-forwarded-proto: me", "X_Forwarded_For: me", "X-Forwarded-Anything: me", "Forwarded: me", "Via: me",
		"X-Real-IP: me", "CF-Connecting-IP: me", "X-Original-URL: me", "Remote-User: me", "X-WebAuth-User: me", "Proxy: me",
		"X-Accept-Encoding: x-i2p-gzip;q=1.0", "Accept-Encoding: br, x-i2p-gzip", "User-Agent: MYOB/6.66", "Cookie: a=b",
	)
	want := "GET /a%2Fb?c;d=%zz HTTP/1.1\r\n" +
		"Host: " + w.site.Base32() + "\r\n" +
		"User-Agent: MYOB/6.66\r\n" +
		"Accept-Encoding: br, x-i2p-gzip\r\n" +
		"Cookie: a=b\r\n" +
		"X-I2P-DestB32: " + w.visitor.Hash.Base32() + "\r\n" +
		"X-I2P-DestB64: " + w.visitor.Destination.Base64() + "\r\n" +
		"X-I2P-DestHash: " + i2p.Base64.EncodeToString(w.visitor.Hash[:]) + "\r\n\r\n"
	if header := <-got; header != want {
		t.Errorf("the target received\n%s\nwant\n%s", header, want)
	}
}

func TestSpoofHost(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Host) })
	for spoof, want := range map[string]string{"": "B32", "shop.local:8080": "shop.local:8080"} {
		w := newWorld(t, &Service{Target: target.URL, SpoofHost: spoof})
		if _, body := w.get("/"); strings.ReplaceAll(body, w.site.Base32(), "B32") != want {
			t.Errorf("spoof-host %q: Host = %q, want %q", spoof, body, want)
		}
	}
}

const withheldHeaders = `date server x-powered-by x-runtime age expires warning x-ratelimit-reset x-request-start
	x-timer x-response-time server-timing x-envoy-upstream-service-time
	x-aspnet-version x-aspnetmvc-version x-varnish x-hacker x-nananana x-generator
	via cache-status x-cache x-cache-hits x-served-by x-server x-backend x-backend-server x-hostname
	x-host x-upstream x-pantheon-styx-hostname x-styx-req-id x-cloud-trace-context
	alt-svc strict-transport-security public-key-pins public-key-pins-report-only expect-ct
	report-to reporting-endpoints nel onion-location`

// TestResponseHeaders checks that headers which identify the target are removed.
func TestResponseHeaders(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, _ *http.Request) {
		for _, name := range strings.Fields(withheldHeaders) {
			w.Header().Set(name, "telltale")
		}
		w.Header().Set("Date", "Mon, 02 Jan 2006 15:04:05 GMT")
		w.Header().Set("Link", "</style.css>")
		w.WriteHeader(http.StatusEarlyHints)
		w.Header().Set("Expires", "Mon, 02 Jan 2006 15:05:05 GMT")
		w.Header().Set("Content-Type", "text/plain")
		fmt.Fprint(w, "page")
	})
	w := newWorld(t, &Service{Target: target.URL})
	r, err := http.NewRequest("GET", "http://"+w.site.Base32()+"/", nil)
	if err != nil {
		t.Fatal(err)
	}
	hints := 0
	r = r.WithContext(httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
		Got1xxResponse: func(int, textproto.MIMEHeader) error {
			hints++
			return nil
		},
	}))
	resp, body := w.do(r)
	want := http.Header{"Content-Type": {"text/plain"}, "Content-Length": {"4"}, "Link": {"</style.css>"},
		"Cache-Control": {"max-age=60"}}
	if fmt.Sprint(resp.Header) != fmt.Sprint(want) || body != "page" || hints != 0 {
		t.Errorf("header =\n%v, want\n%v; body = %q and %d early hints, want page and none", resp.Header, want, body, hints)
	}
}

func TestUpgrade(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		conn, rw, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\nServer: x\r\nDate: x\r\n\r\n%s",
			r.Header.Get("Upgrade"), r.Header.Get(headerB32))
		io.Copy(conn, rw)
	})
	w := newWorld(t, &Service{Target: target.URL})
	conn := w.dial()
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, nil)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols || len(resp.Header) != 2 {
		t.Fatalf("response = %v, %v; want 101 with 2 headers", resp, err)
	}
	io.WriteString(conn, "hello")
	want := w.visitor.Hash.Base32() + "hello"
	got := make([]byte, len(want))
	if _, err := io.ReadFull(in, got); err != nil || string(got) != want {
		t.Errorf("read after the upgrade = %q, %v; want %q", got, err, want)
	}
	conn.Close()
}

func TestUnixTarget(t *testing.T) {
	socket := filepath.Join(testkit.SocketDir(t), "app.sock")
	ln, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Host, r.URL.Path) })}
	go server.Serve(ln)
	defer server.Close()
	w := newWorld(t, &Service{Target: "unix:" + socket})
	if _, body := w.get("/x"); body != w.site.Base32()+"/x" {
		t.Errorf("body = %q, want the site's address and /x", body)
	}
}

func TestUnixStreamTarget(t *testing.T) {
	socket := filepath.Join(testkit.SocketDir(t), "app.sock")
	ln := testkit.Must(net.Listen("unix", socket))
	defer ln.Close()
	go func() {
		if conn, err := ln.Accept(); err == nil {
			io.Copy(conn, conn)
			conn.Close()
		}
	}()
	conn := newWorld(t, &Service{Target: "unix-stream:" + socket}).dial()
	io.WriteString(conn, "not HTTP")
	conn.CloseWrite()
	if got, err := io.ReadAll(conn); string(got) != "not HTTP" || err != nil {
		t.Errorf("echo = %q, %v; want the bytes that were sent", got, err)
	}
}
