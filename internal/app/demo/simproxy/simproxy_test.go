package simproxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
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
	if _, err := client.Get("https://site.b32.i2p/"); err == nil || !strings.Contains(err.Error(), "Method Not Allowed") {
		t.Errorf("CONNECT error = %v, want Method Not Allowed", err)
	}
	if !strings.HasSuffix(dialed, ":80") {
		t.Errorf("dialled %s, want port 80", dialed)
	}
}
