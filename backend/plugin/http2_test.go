package plugin

//lint:file-ignore SA1019 applications use package h2c

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/h2c"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

func http2App() backend.Service {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Etag", `"v1"`)
		io.WriteString(w, r.Proto)
	})
	return backend.HTTP(80, h2c.NewHandler(handler, new(http2.Server)))
}

func TestHTTP2(t *testing.T) {
	r := start(t, Config{Path: program(t, "http2")})
	transport := &http.Transport{
		Protocols:   new(http.Protocols),
		DialContext: func(context.Context, string, string) (net.Conn, error) { return r.node.await(t, 80), nil },
	}
	transport.Protocols.SetUnencryptedHTTP2(true)

	for range 3 {
		response, err := (&http.Client{Transport: transport}).Get("http://site.i2p/")
		testkit.Check(t, err)
		page := testkit.Must(io.ReadAll(response.Body))
		if string(page) != "HTTP/2.0" || response.Header["Date"] != nil {
			t.Errorf("page = %q with %v, want HTTP/2.0 without a date", page, response.Header)
		}
	}
	r.stop() // the idle connection must not delay it
}
