package proxy

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/test/testkit"
)

// browserRequest lacks its last line.
const browserRequest = "GET /news/today HTTP/1.1\r\nHost: site.i2p\r\nUser-Agent: MYOB/6.66 (AN/ON)\r\nAccept: text/html,*/*;q=0.8\r\n" +
	"Accept-Language: en-US,en;q=0.5\r\nAccept-Encoding: identity\r\nCookie: session=0123456789abcdef\r\nConnection: keep-alive\r\n"

// BenchmarkRequest requests a page of 1 kB with an ETag, on one connection. That is either an I2P stream without
// encryption, or a socket, which leaves out most of Onelease's work. The visitor and the target are measured too.
func BenchmarkRequest(b *testing.B) {
	body := strings.Repeat("0123456789", 100)
	page := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set("Cache-Control", "max-age=60")
		w.Header().Set("Etag", `"65920080-3e8"`)
		io.WriteString(w, body)
	})
	target := httptest.NewServer(page)
	defer target.Close()

	for name, service := range map[string]backend.Service{"HTTP": backend.HTTP(80, page), "proxy": &Service{Target: target.URL}} {
		b.Run(name+"/socket", func(b *testing.B) { repeatRequest(b, newWorld(b, service).dial()) })
		b.Run(name+"/stream", func(b *testing.B) {
			world := servicetest.Start(b, service, servicetest.Options{})
			repeatRequest(b, testkit.Must(world.Remote().DialContext(b.Context(), "i2p", world.Address(80))))
		})
	}
}

func repeatRequest(b *testing.B, conn net.Conn) {
	defer conn.Close()
	input := bufio.NewReader(conn)
	b.ReportAllocs()
	for b.Loop() {
		io.WriteString(conn, browserRequest+"\r\n")
		response := testkit.Must(http.ReadResponse(input, nil))
		if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode != http.StatusOK {
			b.Fatalf("response = %s, %v, want the page", response.Status, err)
		}
	}
}
