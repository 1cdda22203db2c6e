package proxy

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestRequestTrailers(t *testing.T) {
	const trailers = "Checksum: 1\r\nReferer: http://alice.example/a\r\n" +
		"X-Real-IP: forged\r\nX_I2P_DestB32: forged\r\nX-Real-IP : forged\r\nHost: forged\r\nContent-Length: 9\r\nIf-Modified-Since: forged\r\n"

	echo := func(w http.ResponseWriter, r *http.Request) {
		size := testkit.Must(io.Copy(io.Discard, r.Body))
		fmt.Fprint(w, size, " ", r.Trailer)
	}
	bothWays(t, Filter{}, echo, func(t *testing.T, w *world) {
		for _, announcement := range []string{"X-Other: 1", "Trailer: Checksum, X-Real-IP, not a name"} {
			for _, size := range []int{0, 10, 4 * smallBodySize} {
				chunks := "0\r\n"
				if size > 0 {
					chunks = fmt.Sprintf("%x\r\n%s\r\n0\r\n", size, strings.Repeat("x", size))
				}
				conn := w.dial()
				fmt.Fprintf(conn, "PUT / HTTP/1.1\r\nHost: a.i2p\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n%s\r\n\r\n%s%s\r\n", announcement, chunks, trailers)

				_, got, _ := strings.Cut(string(testkit.Must(io.ReadAll(conn))), "\r\n\r\n")
				if want := fmt.Sprintf("%d map[Checksum:[1] Referer:[%s/a]]", size, foreignOrigin); got != want {
					t.Errorf("with %q the target received %q, want %q", announcement, got, want)
				}
			}
		}
	})
}

func TestResponseTrailers(t *testing.T) {
	sent := http.Header{
		"Export-Status":  {"failed"},
		"Content-Digest": {"sha-256=:a:"},
		"X-Next":         {"http://alice.example/a"},
		"Server-Timing":  {"alice"},
		"Last-Modified":  {testDate},
		"Expires":        {testDate},
	}
	for _, test := range []struct {
		name       string
		announced  string
		size       int
		compressed bool
	}{
		{name: "announced", announced: "export-status, Content-Digest, X-Next, Server-Timing, Last-Modified, Expires", size: 10 * minCompressed},
		{name: "partly announced", announced: "Export-Status, Never-Sent", size: 10},
		{name: "announced and compressed", announced: "Export-Status", size: 10 * minCompressed, compressed: true},
		{name: "unannounced", size: 10},
		{name: "unannounced and compressed", size: 10 * minCompressed, compressed: true},
	} {
		respond := func(w http.ResponseWriter, _ *http.Request) {
			if test.announced != "" {
				w.Header().Set("Trailer", test.announced)
			}
			io.WriteString(w, strings.Repeat("x", test.size))
			w.(http.Flusher).Flush()
			for name, values := range sent.Clone() {
				if !strings.Contains(strings.ToLower(test.announced), strings.ToLower(name)) {
					name = http.TrailerPrefix + name
				}
				w.Header()[name] = values
			}
		}

		t.Run(test.name, func(t *testing.T) {
			bothWays(t, Filter{}, respond, func(t *testing.T, w *world) {
				var header []string
				if test.size > minCompressed {
					header = append(header, acceptGzip)
				}
				resp, _ := w.get("/", header...)

				want := http.Header{"Export-Status": {"failed"}, "X-Next": {"http://" + w.site.Base32() + "/a"}}
				if !test.compressed {
					want["Content-Digest"] = sent["Content-Digest"]
				}
				maps.DeleteFunc(resp.Trailer, func(name string, _ []string) bool { return name == "Never-Sent" })
				if !reflect.DeepEqual(resp.Trailer, want) {
					t.Errorf("trailers = %v, want %v", resp.Trailer, want)
				}
				if compressed := resp.Header.Get("Content-Encoding") == "gzip"; compressed != test.compressed {
					t.Errorf("compressed = %v, want %v", compressed, test.compressed)
				}
			})
		})
	}
}

// TestTrailerOfAShortResponse checks that a body which the middleware has held back gets chunks, and no length.
func TestTrailerOfAShortResponse(t *testing.T) {
	respond := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", "Export-Status")
		io.WriteString(w, r.Header.Get("Te"))
		w.Header().Set("Export-Status", "failed")
	}
	bothWays(t, Filter{}, respond, func(t *testing.T, w *world) {
		resp, body := w.get("/", "Te: trailers")
		if got := resp.Trailer.Values("Export-Status"); len(got) != 1 || body != "trailers" {
			t.Errorf("Export-Status = %q and the target's TE = %q, want one value and trailers", got, body)
		}
	})
}
