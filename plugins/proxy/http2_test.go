package proxy

//lint:file-ignore SA1019 applications use package h2c

import (
	"io"
	"net/http"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/h2c"
)

// TestFilterAdmitsNoHTTP2 checks that a visitor cannot bypass the filters with prior knowledge.
func TestFilterAdmitsNoHTTP2(t *testing.T) {
	w := filteredWorld(t, Filter{}, h2c.NewHandler(http.NotFoundHandler(), new(http2.Server)).ServeHTTP)
	conn := w.dial()
	io.WriteString(conn, http2.ClientPreface)

	got := make([]byte, len("HTTP/1.1"))
	if _, err := io.ReadFull(conn, got); string(got) != "HTTP/1.1" {
		t.Errorf("response begins with %q (%v), want HTTP/1.1", got, err)
	}
}
