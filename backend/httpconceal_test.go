package backend_test

import (
	"bufio"
	_ "expvar" // registers /debug/vars
	"fmt"
	"io"
	"net/http"
	_ "net/http/pprof"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

// A sendFunc sends a request, which lacks its version and Host, and returns the whole response.
type sendFunc func(request string, header ...string) string

// withHandler serves h with HTTP alone.
func withHandler(t *testing.T, h http.Handler, visit func(*testing.T, sendFunc)) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		defer r.serve(backend.HTTP(80, h))()
		remote := r.net.NewRemote(0, false)

		visit(t, func(request string, header ...string) string {
			conn := r.dial(remote, 80)
			defer conn.Close()
			lines := append([]string{request + " HTTP/1.1", "Host: site.i2p", "Connection: close"}, header...)
			io.WriteString(conn, strings.Join(lines, "\r\n")+"\r\n\r\n")
			return string(testkit.Must(io.ReadAll(conn)))
		})
	})
}

func wantStatus(t *testing.T, what, response string, want int) {
	t.Helper()
	if !strings.HasPrefix(response, fmt.Sprint("HTTP/1.1 ", want)) {
		t.Errorf("%s: response = %.200q, want status %d", what, response, want)
	}
}

func TestHTTPRevealsNoClock(t *testing.T) {
	withHandler(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		in := func(d time.Duration) string { return time.Now().Add(d).UTC().Format(http.TimeFormat) }
		w.Header().Set("Date", in(0))
		w.Header()["last-modified"] = []string{in(0)}
		w.Header().Set("Expires", in(time.Hour))
		w.Header().Set("Retry-After", in(time.Minute))
		http.SetCookie(w, &http.Cookie{Name: "a", Value: "b", Secure: true, Expires: time.Now().Add(24 * time.Hour)})
		w.Header().Set("Trailer", "Last-Modified, X-Sum")
		io.WriteString(w, "page")

		w.Header().Set("Last-Modified", in(0))
		w.Header().Set("X-Sum", "1")
		w.Header().Set(http.TrailerPrefix+"Date", in(0))
	}), func(t *testing.T, send sendFunc) {
		got := send("GET /")
		for _, want := range []string{"Cache-Control: max-age=3600\r", "Retry-After: 60\r", "a=b; Secure; Max-Age=86400\r", "Trailer: X-Sum\r", "X-Sum: 1\r"} {
			if !strings.Contains(got, want) || strings.Contains(got, "GMT") {
				t.Errorf("response = %q, want %q and no date", got, want)
			}
		}
	})
}

func TestHTTPRevealsNoFileTime(t *testing.T) {
	const ownTag = `"3b9aca00-7"`
	modified := time.Unix(1e9, 0)
	withHandler(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Etag", ownTag)
		http.ServeContent(w, r, "", modified, strings.NewReader("content"))
	}), func(t *testing.T, send sendFunc) {
		first := send("GET /")
		tag := testkit.Must(http.ReadResponse(bufio.NewReader(strings.NewReader(first)), nil)).Header.Get("Etag")
		if strings.Contains(first, "3b9aca00") || strings.Contains(first, "GMT") {
			t.Errorf("response = %q, want none with the file's time", first)
		}

		date := modified.UTC().Format(http.TimeFormat)
		for header, want := range map[string]int{
			"If-None-Match: " + tag:                  304,
			`If-None-Match: "other", W/` + tag:       304,
			"If-Match: " + tag:                       200,
			"Range: bytes=1-\r\nIf-Range: " + tag:    206,
			"If-None-Match: " + ownTag:               200,
			"If-Match: " + ownTag:                    412,
			"Range: bytes=1-\r\nIf-Range: " + ownTag: 200,
			"Range: bytes=1-\r\nIf-Range: " + date:   200,
			"If-Modified-Since: " + date:             200,
			"If-Unmodified-Since: " + date:           412,
		} {
			wantStatus(t, header, send("GET /", header), want)
		}

		// The handler evaluates the conditions of any method.
		for _, name := range []string{"If-Match: ", "If-None-Match: "} {
			if right, wrong := send("PUT /", name+ownTag), send("PUT /", name+`"guess"`); right != wrong {
				t.Errorf("responses to a right and a wrong guess in %s= %q and %q, want the same", name, right, wrong)
			}
		}
	})
}

func TestHTTPRemovesForgedHeaders(t *testing.T) {
	withHandler(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.Header, r.Trailer)
	}), func(t *testing.T, send sendFunc) {
		got := send("POST /", "X-Forwarded-For: 127.0.0.1", "X_Real_IP: 127.0.0.1", "Forwarded: for=127.0.0.1", "X-I2P-DestB32: a", "X-Own: 1",
			"Transfer-Encoding: chunked", "", "0", "X-Forwarded-Host: localhost", "X-Sum: 2")
		if want := "map[Connection:[close] X-Own:[1]] map[X-Sum:[2]]"; !strings.HasSuffix(got, want) {
			t.Errorf("response = %q, want %q", got, want)
		}
	})
}

func TestHTTPRefusesDebugPages(t *testing.T) {
	mounted := func(pattern string, h http.Handler) http.Handler {
		mux := http.NewServeMux()
		mux.Handle(pattern, h)
		return mux
	}
	normalizing := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path = path.Clean(strings.ToLower(r.URL.Path))
		http.DefaultServeMux.ServeHTTP(w, r)
	})

	for request, h := range map[string]http.Handler{
		"GET /debug/vars":                nil,
		"GET /%64ebug/vars":              http.DefaultServeMux,
		"GET http://site.i2p/debug/vars": http.TimeoutHandler(http.DefaultServeMux, time.Minute, ""),
		"GET /app/debug/pprof/cmdline":   http.StripPrefix("/app", http.DefaultServeMux),
		"GET /debug/pprof/goroutine":     mounted("/", http.DefaultServeMux),
		"GET /debug/pprof/heap":          mounted("/", normalizing),
		"GET /debug/Vars":                mounted("/", normalizing),
		"GET /debug/vars/":               mounted("/", normalizing),
		"GET /debug/requests":            mounted("/debug/", normalizing),
		"GET /debug/pprof/":              mounted("/debug/pprof/", http.DefaultServeMux),
		"GET /DEBUG/vars":                normalizing,
	} {
		withHandler(t, h, func(t *testing.T, send sendFunc) { wantStatus(t, request, send(request), 404) })
	}
}

func TestHTTPServesAProgramsOwnPages(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /debug/vars", func(http.ResponseWriter, *http.Request) {})
	withHandler(t, mux, func(t *testing.T, send sendFunc) {
		for _, request := range []string{"GET /debug/", "GET /debug/howto", "GET /debugger/pprof/", "GET /?next=/debug/pprof/", "GET /debug/vars", "GET /debug/pprof/heap"} {
			wantStatus(t, request, send(request), 200)
		}
	})
}
