package proxy

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

const acceptGzip = "Accept-Encoding: gzip, deflate, zstd"

func TestCompression(t *testing.T) {
	var list strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&list, "<li><a href='/topic/%d'>Topic number %d</a></li>\n", i, i)
	}
	page := list.String()
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set("Etag", `"v1"`)
		if r.URL.Path == "/chunked" {
			io.WriteString(w, page)
			return
		}
		for name := range r.URL.Query() {
			w.Header().Set(name, r.URL.Query().Get(name))
		}
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(page))
	})
	w := newWorld(t, &Service{Target: target.URL, Names: []string{"site.i2p"}})
	for _, test := range []struct {
		name, query string
		header      []string
		compressed  bool
	}{
		{"page", "", []string{acceptGzip}, true},
		{"feed", "Content-Type=application/atom%2Bxml", []string{acceptGzip}, true},
		{"logged in", "", []string{acceptGzip, "Cookie: a=b", "Referer: http://site.i2p/x"}, false},
		{"logged in, behind Java I2P", "", []string{acceptGzip, "Cookie: a=b", "Referer: /x?y"}, false},
		{"logged in, JSON", "Content-Type=application/json", []string{acceptGzip, "Authorization: Basic eA==", "Referer: /x"}, false},
		{"logged in, from nowhere", "", []string{acceptGzip, "Authorization: Basic eA=="}, false},
		{"style sheet", "Content-Type=text/css", []string{acceptGzip, "Cookie: a=b", "Referer: http://site.i2p/x"}, true},
		{"script, behind Java I2P", "Content-Type=text/javascript", []string{acceptGzip, "Cookie: a=b", "Referer: /x?y"}, true},
		{"script, from an application", "Content-Type=text/javascript", []string{acceptGzip, "Cookie: a=b", "Referer: app:/x"}, false},
		{"script, from another site", "Content-Type=text/javascript", []string{acceptGzip, "Cookie: a=b", "Referer: http://other.i2p/"}, false},
		{"not accepted", "", []string{"Accept-Encoding: gzip;q=0"}, false},
		{"range", "", []string{acceptGzip, "Range: bytes=0-"}, false},
		{"image", "Content-Type=image/png", []string{acceptGzip}, false},
		{"download", "Content-Disposition=attachment", []string{acceptGzip}, false},
		{"checksum", "Content-MD5=eA", []string{acceptGzip}, false},
		{"no-transform", "Cache-Control=no-transform", []string{acceptGzip}, false},
	} {
		resp, body := w.get("/?"+test.query, test.header...)
		wantEncoding, wantTag, wantVary := "", sealed(`"v1"`), ""
		if test.compressed {
			wantEncoding, wantTag, wantVary = "gzip", sealed(`"v1.gzipped"`), "Accept-Encoding"
		}
		h := resp.Header
		if h.Get("Content-Encoding") != wantEncoding || h.Get("Etag") != wantTag || h.Get("Vary") != wantVary {
			t.Errorf("%s: header = %v, want encoding %q, ETag %s and Vary %q", test.name, h, wantEncoding, wantTag, wantVary)
			continue
		}
		if test.compressed {
			zipped := testkit.Must(gzip.NewReader(strings.NewReader(body)))
			if len(body) > len(page)/5 || zipped.ModTime.Unix() > 0 || zipped.OS != 0 {
				t.Errorf("%s: %d bytes with gzip header %+v, want a fifth of %d, no time, and the same system everywhere", test.name, len(body), zipped.Header, len(page))
			}
			body = string(testkit.Must(io.ReadAll(zipped)))
		}
		if body != page {
			t.Errorf("%s: the page has %d bytes, want the target's %d", test.name, len(body), len(page))
		}
	}
	if resp, _ := w.get("/", acceptGzip, "If-None-Match: "+sealed(`"v1.gzipped"`)); resp.StatusCode != http.StatusNotModified {
		t.Errorf("status of a revalidation = %s, want 304", resp.Status)
	}
	if resp, _ := w.get("/", acceptGzip, "Range: bytes=100-", "If-Range: "+sealed(`"v1.gzipped"`)); resp.StatusCode != http.StatusOK {
		t.Errorf("status when resuming a compressed page = %s, want 200 with the whole page", resp.Status)
	}
	for path, varies := range map[string]bool{"/": false, "/chunked": true} {
		paddings := map[string]bool{}
		for range 10 {
			_, body := w.get(path, acceptGzip)
			paddings[testkit.Must(gzip.NewReader(strings.NewReader(body))).Comment] = true
		}
		if paddings[""] || (len(paddings) > 1) != varies {
			t.Errorf("paddings of %s = %v, want some that varies: %v", path, paddings, varies)
		}
	}
	if _, body := newWorld(t, &Service{Target: target.URL, NoGzip: true}).get("/", acceptGzip); body != page {
		t.Errorf("with no-gzip the page has %d bytes, want %d", len(body), len(page))
	}
}

// TestCompressionDelaysNothing checks that each part of a response arrives before the target sends the
// next.
func TestCompressionDelaysNothing(t *testing.T) {
	for _, contentType := range []string{"text/event-stream", "text/plain"} {
		parts := make(chan string, 1)
		target := startTarget(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", contentType)
			for part := range parts {
				io.WriteString(w, part)
				http.NewResponseController(w).Flush()
			}
		})
		conn := newWorld(t, &Service{Target: target.URL}).dial()
		defer close(parts)
		conn.SetDeadline(time.Now().Add(testkit.HangLimit))
		io.WriteString(conn, requestHead("GET", "/", 0, acceptGzip))
		first := map[string]string{"text/plain": "\n"}[contentType] // the header of events arrives by itself
		parts <- first
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatalf("%s: %v", contentType, err)
		}
		var body io.Reader = resp.Body
		if first != "" {
			body = testkit.Must(gzip.NewReader(body))
		}
		parts <- "event"
		got := make([]byte, len(first+"event"))
		if _, err := io.ReadFull(body, got); err != nil || string(got) != first+"event" {
			t.Errorf("%s: read %q, %v; want the event", contentType, got, err)
		}
	}
}
