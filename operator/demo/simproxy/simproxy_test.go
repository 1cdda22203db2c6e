package simproxy

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

var siteHash = i2p.Hash{1}

// A stream is a socket to the site.
type stream struct{ net.Conn }

func (stream) RemoteAddr() net.Addr { return &i2p.Addr{Hash: siteHash} }

func TestProxy(t *testing.T) {
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.Host+r.URL.Path)
	}))
	defer site.Close()
	dialed := ""
	proxy := httptest.NewServer(New(func(ctx context.Context, _, address string) (net.Conn, error) {
		if dialed = address; strings.HasPrefix(address, "gone") {
			return nil, errors.New("no such Destination")
		}
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", site.Listener.Addr().String())
		return stream{conn}, err
	}))
	defer proxy.Close()
	proxyURL, _ := url.Parse(proxy.URL)
	client := http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(proxyURL)}}
	for target, want := range map[string]string{
		"http://site.b32.i2p/page": "200 site.b32.i2p/page",
		"http://blog.i2p/page":     "200 " + siteHash.Base32() + "/page",
		"http://gone.b32.i2p/":     "502 cannot reach the site: no such Destination",
		"http://example.org/":      "400 this is a proxy",
	} {
		response, err := client.Get(target)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if got := response.Status[:4] + string(body); !strings.HasPrefix(got, want) {
			t.Errorf("GET %s = %q, want prefix %q", target, got, want)
		}
	}
	if !strings.HasSuffix(dialed, ":80") {
		t.Errorf("dialled %s, want port 80", dialed)
	}
}

func TestConnect(t *testing.T) {
	site := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer site.Close()
	go func() { // speaks first as SSH does, and replies after the client's last byte
		conn, err := site.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		io.WriteString(conn, "hello ")
		request, _ := io.ReadAll(conn)
		conn.Write(request)
	}()
	proxy := httptest.NewServer(New(func(_ context.Context, _, address string) (net.Conn, error) {
		if address != "site.i2p:22" {
			return nil, errors.New("no such Destination")
		}
		return net.Dial("tcp", site.Addr().String())
	}))
	defer proxy.Close()

	for target, want := range map[string]string{
		"site.i2p:22": "HTTP/1.1 200 Connection established\r\n\r\nhello early",
		"gone.i2p:22": "HTTP/1.1 502 ",
		"invalid:22":  "HTTP/1.1 400 ",
	} {
		conn := testkit.Must(net.Dial("tcp", proxy.Listener.Addr().String()))
		io.WriteString(conn, "CONNECT "+target+" HTTP/1.0\r\n\r\nearly")
		conn.(*net.TCPConn).CloseWrite()
		got, _ := io.ReadAll(conn)
		conn.Close()
		if !strings.HasPrefix(strings.Replace(string(got), "HTTP/1.0", "HTTP/1.1", 1), want) {
			t.Errorf("CONNECT %s = %q, want prefix %q", target, got, want)
		}
	}
}

// TestEnds checks that a reset arrives as a reset, and a normal end as a normal end.
func TestEnds(t *testing.T) {
	const (
		connect  = "CONNECT site.i2p:22 HTTP/1.0\r\n\r\n"
		upgrade  = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
		switches = "GET http://site.i2p/ HTTP/1.1\r\nHost: site.i2p\r\n" + upgrade
		switched = "HTTP/1.1 101 Switching Protocols\r\n" + upgrade
	)
	for name, test := range map[string]struct {
		request, response string
		isUpload          bool
	}{
		"CONNECT download":   {connect, "", false},
		"CONNECT upload":     {connect, "", true},
		"WebSocket download": {switches, switched, false},
		"WebSocket upload":   {switches, switched, true},
		"HTTP/1.0":           {"GET http://site.i2p/ HTTP/1.0\r\n\r\n", "HTTP/1.0 200 OK\r\n\r\n", false},
	} {
		for _, want := range []error{io.EOF, syscall.ECONNRESET} {
			t.Run(name+"/"+want.Error(), func(t *testing.T) {
				reader, writer := exchange(t, test.request, test.response)
				if test.isUpload {
					reader, writer = writer, reader
				}

				io.WriteString(writer, "x")
				testkit.Must(reader.Read(make([]byte, 1)))
				if want != io.EOF {
					writer.(*net.TCPConn).SetLinger(0)
				}
				writer.Close()
				if _, err := reader.Read(make([]byte, 1)); !errors.Is(err, want) {
					t.Errorf("Read = %v, want %v", err, want)
				}
			})
		}
	}
}

// exchange passes the headers of a request and of the site's response, if there is one, through a proxy.
func exchange(t *testing.T, request, response string) (client, site net.Conn) {
	ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer ln.Close()
	proxy := httptest.NewServer(New(func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", ln.Addr().String())
	}))
	t.Cleanup(proxy.Close)

	client = testkit.Must(net.Dial("tcp", proxy.Listener.Addr().String()))
	t.Cleanup(func() { client.Close() })
	io.WriteString(client, request)

	site = testkit.Must(ln.Accept())
	t.Cleanup(func() { site.Close() })
	if response != "" {
		testkit.Must(http.ReadRequest(bufio.NewReader(site)))
		io.WriteString(site, response)
	}
	testkit.Must(http.ReadResponse(bufio.NewReader(client), nil))
	return client, site
}
