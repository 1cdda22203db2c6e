package proxy

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/test/testkit"
)

// filteredWorld serves h behind the middleware.
func filteredWorld(t *testing.T, f Filter, h http.HandlerFunc) *world {
	return newWorld(t, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		handler, err := f.Wrap(node, h)
		if err != nil {
			return err
		}
		return backend.HTTP(80, handler).Serve(ctx, node)
	}))
}

// bothWays runs a test with h behind the proxy, and behind the middleware.
func bothWays(t *testing.T, f Filter, h http.HandlerFunc, test func(*testing.T, *world)) {
	t.Run("proxy", func(t *testing.T) {
		test(t, newWorld(t, &Service{Target: startTarget(t, h).URL, Names: f.Names, WebHosts: f.WebHosts, NoGzip: f.NoGzip, FileDates: f.FileDates}))
	})
	t.Run("middleware", func(t *testing.T) { test(t, filteredWorld(t, f, h)) })
}

// maskVisitor replaces the visitor's addresses in text. They are random, so they can contain any short word.
func (w *world) maskVisitor(text string) string {
	hash := w.visitor.Hash
	for _, address := range []string{hash.Base32(), i2p.Base64.EncodeToString(hash[:]), w.visitor.Destination.Base64()} {
		text = strings.ReplaceAll(text, address, "VISITOR")
	}
	return text
}

func TestFilters(t *testing.T) {
	echo := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s %q %v", r.Host, r.RequestURI, r.URL.Host, r.Header)
	}
	set := func(lines ...string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			for _, line := range lines {
				name, value, _ := strings.Cut(line, ": ")
				w.Header()[name] = append(w.Header()[name], value)
			}
		}
	}
	page := "<html>" + strings.Repeat("<p>paragraph", 1000)
	write := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) }
	}
	file := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Etag", `"v1"`)
		http.ServeContent(w, r, "a.html", time.Unix(1e9, 0), strings.NewReader(page))
	}
	fileDate := time.Unix(1e9, 0).UTC().Format(http.TimeFormat)
	untagged := func(w http.ResponseWriter, r *http.Request) { // like http.FileServer
		http.ServeContent(w, r, "a.html", time.Unix(1e9, 0), strings.NewReader(page))
	}
	toWeb := http.RedirectHandler("https://alice.example/a", http.StatusFound).ServeHTTP
	lines := func(all ...string) []string { return all }

	for _, test := range []struct {
		name           string
		filter         Filter
		handler        http.HandlerFunc
		request        string // "GET /" by default
		header         []string
		want, unwanted []string // in the raw response
	}{
		{name: "secure cookie", handler: set("Set-Cookie: __Host-id=1; Path=/; Secure; SameSite=None"), want: lines("Set-Cookie: i2p-__Host-id=1; Path=/\r\n")},
		{name: "returning cookie", handler: echo, header: lines("Cookie: i2p-__Host-id=1"), want: lines("Cookie:[__Host-id=1]")},
		{name: "forged identity", handler: echo, header: lines("X-Real-IP: forged", "X-Forwarded-For: forged", "X_I2P_DestB32: forged", "X-I2P-DestB32: forged", "Remote-User: forged"),
			want: lines("X-I2p-Destb32:["), unwanted: lines("forged")},
		{name: "foreign host", handler: echo, request: "GET http://alice.example/a?b", want: lines(`B32 /a?b ""`), unwanted: lines("alice")},
		{name: "own origin", filter: Filter{Names: lines("blog.i2p")}, handler: echo, header: lines("Origin: http://blog.i2p"), want: lines("Origin:[http://B32]")},
		{name: "other origin", handler: echo, header: lines("Origin: http://evil.i2p"), want: lines("Origin:[http://evil.i2p]")},
		{name: "HTTP/2", handler: echo, header: lines("Connection: Upgrade", "Upgrade: h2c"), unwanted: lines("h2c")},
		{name: "CONNECT", handler: echo, request: "CONNECT alice.example:443", want: lines(" 405 ")},
		{name: "TRACE", handler: echo, request: "TRACE /", want: lines(" 405 ")},

		{name: "clock", handler: set("Date: "+testDate, "expires: Mon, 02 Jan 2006 15:05:05 GMT", "last-modified: "+testDate, "Set-Cookie: a=b; Expires=Mon, 02 Jan 2006 15:05:05 GMT"),
			want: lines("Cache-Control: max-age=60", "a=b; Max-Age=60"), unwanted: lines("GMT")},
		{name: "file's date", handler: file, header: lines("If-Modified-Since: " + testDate), want: lines(" 200 "), unwanted: lines("GMT")},
		{name: "file-dates", filter: Filter{FileDates: true}, handler: file, header: lines("If-Modified-Since: " + testDate), want: lines(" 304 ")},
		{name: "resumption by date", handler: untagged, header: lines("Range: bytes=6-8", "If-Range: "+fileDate), want: lines(" 200 ", "<html>")},
		{name: "resumption with file-dates", filter: Filter{FileDates: true}, handler: untagged, header: lines("Range: bytes=6-8", "If-Range: "+fileDate), want: lines(" 206 ")},
		{name: "resumption by tag", handler: file, header: lines("Range: bytes=6-8", "If-Range: "+sealed(`"v1"`)), want: lines(" 206 ")},
		{name: "guessed tag", handler: file, header: lines(`If-None-Match: "v1"`), want: lines(" 200 "), unwanted: lines(`"v1"`)},
		{name: "tag with file-dates", filter: Filter{FileDates: true}, handler: file, header: lines(`If-None-Match: "v1"`), want: lines(" 304 ", `ETag: "v1"`)},
		{name: "software", handler: set("Server: alice", "x-powered-by: alice", "Strict-Transport-Security: alice"), unwanted: lines("alice")},
		{name: "redirect", handler: toWeb, want: lines("Location: /a\r\n"), unwanted: lines("alice")},
		{name: "web-hosts", filter: Filter{WebHosts: lines("alice.example")}, handler: toWeb, want: lines("Location: https://alice.example/a")},
		{name: "trailers", handler: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Trailer", "X-Served-By")
			w.Header().Set(http.TrailerPrefix+"X-Backend", "alice")
			io.WriteString(w, page)
			w.Header().Set("X-Served-By", "alice")
		}, want: lines("<html>"), unwanted: lines("alice", "X-Served-By")},
		{name: "early hints", handler: func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusEarlyHints)
			w.WriteHeader(http.StatusTeapot)
		}, want: lines(" 418 "), unwanted: lines(" 103 ")},

		{name: "page", handler: write(page), header: lines(acceptGzip), want: lines("Content-Encoding: gzip", "Content-Type: text/html"), unwanted: lines("paragraph<p>paragraph")},
		{name: "no-gzip", filter: Filter{NoGzip: true}, handler: write(page), header: lines(acceptGzip), unwanted: lines("gzip")},
		{name: "short page", handler: write("<html>"), header: lines(acceptGzip), want: lines("Content-Length: 6\r\n", "text/html"), unwanted: lines("gzip")},
		{name: "empty page", handler: set("Content-Type: text/html"), header: lines(acceptGzip), want: lines("Content-Length: 0\r\n"), unwanted: lines("gzip")},
		{name: "logged in, from another site", handler: write(page), header: lines(acceptGzip, "Cookie: a=b", "Referer: http://other.i2p/"), unwanted: lines("gzip")},
		{name: "revalidation", handler: file, header: lines(acceptGzip, "If-None-Match: "+sealed(`"v1.gzipped"`)), want: lines(" 304 ", "ETag: "+sealed(`"v1.gzipped"`)), unwanted: lines("Content-Length")},
		{name: "range", handler: file, header: lines(acceptGzip, "Range: bytes=0-5"), want: lines(" 206 ", "\r\n\r\n<html>")},
		{name: "HEAD", handler: file, request: "HEAD /", header: lines(acceptGzip), want: lines(fmt.Sprint("Content-Length: ", len(page))), unwanted: lines("<html>")},
	} {
		t.Run(test.name, func(t *testing.T) {
			bothWays(t, test.filter, test.handler, func(t *testing.T, w *world) {
				got := w.send(append(lines(cmp.Or(test.request, "GET /")+" HTTP/1.1", "Host: B32"), test.header...)...)
				got = w.maskVisitor(got)
				for _, want := range append(test.want, "HTTP/1.1 ") {
					if !strings.Contains(got, want) {
						t.Errorf("response = %.600q, want %q", got, want)
					}
				}
				for _, unwanted := range append(test.unwanted, "Date:") {
					if strings.Contains(got, unwanted) {
						t.Errorf("response = %.600q, want no %q", got, unwanted)
					}
				}
			})
		})
	}
}

func TestFilteredBodyArrivesWhole(t *testing.T) {
	for _, size := range []int{minCompressed - 1, minCompressed, minCompressed + 1, 3 * hashedSize} {
		page := strings.Repeat("0123456789", size)[:size]
		bothWays(t, Filter{}, func(w http.ResponseWriter, _ *http.Request) {
			io.CopyBuffer(w, struct{ io.Reader }{strings.NewReader(page)}, make([]byte, 700))
		}, func(t *testing.T, w *world) {
			resp, body := w.get("/", acceptGzip)
			if resp.Header.Get("Content-Encoding") == "gzip" {
				body = string(testkit.Must(io.ReadAll(testkit.Must(gzip.NewReader(strings.NewReader(body))))))
			}
			if body != page {
				t.Errorf("the page has %d bytes, want the handler's %d", len(body), size)
			}
		})
	}
}

func TestFilteredStreams(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"events": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			io.WriteString(w, "first\n")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		},
		"WebSocket": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Connection", "Upgrade")
			w.Header().Set("Upgrade", r.Header.Get("Upgrade"))
			w.WriteHeader(http.StatusSwitchingProtocols)
			conn, _, _ := w.(http.Hijacker).Hijack()
			defer conn.Close()
			io.WriteString(conn, "first\n")
			io.Copy(io.Discard, conn)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bothWays(t, Filter{}, handler, func(t *testing.T, w *world) {
				conn := w.dial()
				defer conn.Close()
				conn.SetDeadline(time.Now().Add(testkit.HangLimit))
				io.WriteString(conn, requestHead("GET", "/", 0, acceptGzip, "Connection: Upgrade", "Upgrade: websocket"))
				for lines := bufio.NewScanner(conn); lines.Text() != "first"; {
					if !lines.Scan() {
						t.Fatalf("the first message did not arrive: %v", lines.Err())
					}
				}
			})
		})
	}
}

func TestFilterGivesAnIPAddress(t *testing.T) {
	w := filteredWorld(t, Filter{}, func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		fmt.Fprint(w, net.ParseIP(host), " ", r.Header.Get(headerB32), " ", backend.RemoteOf(r.Context()).Hash.Base32())
	})
	want := fmt.Sprint(admission.StandIn(w.visitor.Hash), " ", w.visitor.Hash.Base32(), " ", w.visitor.Hash.Base32())
	if _, got := w.get("/"); got != want {
		t.Errorf("the visitor's addresses = %q, want %q", got, want)
	}
}

func TestFilteredPanicIsNoResponse(t *testing.T) {
	w := filteredWorld(t, Filter{}, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	if got := w.send("GET / HTTP/1.1", "Host: B32"); got != "" {
		t.Errorf("response = %q, want none", got)
	}
}

func TestFilterRemovesUploadedFiles(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	w := filteredWorld(t, Filter{}, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.ParseMultipartForm(1), len(testkit.Must(os.ReadDir(dir))))
	})
	const form = "--b\r\nContent-Disposition: form-data; name=f; filename=f\r\n\r\ncontent\r\n--b--\r\n"
	r := testkit.Must(http.NewRequest("POST", "/", strings.NewReader(form)))
	r.Header.Set("Content-Type", "multipart/form-data; boundary=b")
	if _, got := w.do(r); got != "<nil> 1" {
		t.Fatalf("error and files of the handler = %q, want none and one", got)
	}
	w.stop()
	w.done <- <-w.done
	if left := testkit.Must(os.ReadDir(dir)); len(left) > 0 {
		t.Errorf("temporary files = %v, want none", left)
	}
}

// TestFileDatesOfAWrappedFilter checks that the setting applies to its handler, and to no other one.
func TestFileDatesOfAWrappedFilter(t *testing.T) {
	file := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "", time.Unix(1e9, 0), strings.NewReader("content"))
	})
	w := newWorld(t, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		mux := http.NewServeMux()
		mux.Handle("/dated", testkit.Must(Filter{FileDates: true}.Wrap(node, file)))
		mux.Handle("/other", file)
		return backend.HTTP(80, mux).Serve(ctx, node)
	}))

	for path, want := range map[string]bool{"/dated": true, "/other": false} {
		resp, _ := w.get(path, "If-Modified-Since: "+testDate)
		if (resp.StatusCode == http.StatusNotModified) != want || (resp.Header["Last-Modified"] != nil) != want {
			t.Errorf("GET %s = %s with %v, want dates to pass: %v", path, resp.Status, resp.Header, want)
		}
	}
}

func TestFilterUnderAnotherServer(t *testing.T) {
	w := newWorld(t, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		handler := testkit.Must(Filter{}.Wrap(node, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			w.Header().Set("Last-Modified", testDate)
			fmt.Fprint(w, r.Header, r.Trailer)
		})))
		return backend.Listener(80, func(_ context.Context, ln net.Listener) error { return http.Serve(ln, handler) }).Serve(ctx, node)
	}))

	conn := w.dial()
	io.WriteString(conn, "POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nX-Real-IP: forged\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nVia: forged\r\nSum: 1\r\n\r\n")
	got := string(testkit.Must(io.ReadAll(conn)))
	if strings.Contains(got, "forged") || strings.Contains(got, "GMT") || !strings.Contains(got, "Sum:[1]") {
		t.Errorf("response = %q, want the trailer Sum, and no date or forged field", got)
	}
}

func TestFilterRefusesInvalidNames(t *testing.T) {
	if _, err := (Filter{Names: []string{"http://blog.i2p"}}).Wrap(nil, nil); err == nil || !strings.Contains(err.Error(), "names") {
		t.Errorf("Wrap = %v, want an error about names", err)
	}
}
