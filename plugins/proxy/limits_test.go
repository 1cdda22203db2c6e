package proxy

import (
	"bufio"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

func TestLimitsOfRequests(t *testing.T) {
	read := make(chan error, 1)
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(io.Discard, r.Body)
		read <- err
	})
	const limit = 2 * smallBodySize // so that the target receives the beginning of an oversized body
	w := newWorld(t, &Service{Target: target.URL, MaxBody: limit})
	// The oversized bodies pause, because the proxy closes the connection, and a further write could
	// fail before the response has been read.
	pause, resume := io.Pipe()
	defer resume.Close()
	for _, test := range []struct {
		body   io.Reader
		length int64
		status int
	}{
		{strings.NewReader(strings.Repeat("x", limit)), limit, http.StatusOK},
		{io.MultiReader(pause), limit + 1, http.StatusRequestEntityTooLarge},
		{io.MultiReader(strings.NewReader(strings.Repeat("x", limit+1)), pause), -1, http.StatusRequestEntityTooLarge}, // chunked
	} {
		r, err := http.NewRequest("POST", "http://x/", test.body)
		if err != nil {
			t.Fatal(err)
		}
		r.ContentLength = test.length
		if resp, _ := w.do(r); resp.StatusCode != test.status {
			t.Errorf("status = %s, want %d", resp.Status, test.status)
		}
	}
	if err := <-read; err != nil {
		t.Errorf("the target's read of a body at the limit failed: %v", err)
	}
	if err := <-read; err == nil {
		t.Error("the target read an oversized body without error")
	}
	if s := w.log.String(); strings.Contains(s, "level=ERROR") {
		t.Errorf("an oversized body was logged as a failure of the target:\n%s", s)
	}
}

// TestRequestBreaksOff checks that an incomplete request is not logged as a failure of the target.
func TestRequestBreaksOff(t *testing.T) {
	target := startTarget(t, func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) })
	parsed, err := parseTarget(target.URL)
	if err != nil {
		t.Fatal(err)
	}
	var log logtest.Buffer
	p := &proxy{filter: filter{Service: Service{MaxBody: 100}}, target: parsed, health: health{log: slog.New(slog.NewTextHandler(&log, nil))}}
	p.node = destinationNode{dest: testkit.Keys(t).Destination}
	h := p.handler()
	defer h.close()
	r := httptest.NewRequest("POST", "/", iotest.ErrReader(os.ErrDeadlineExceeded))
	r.ContentLength = 9
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	if w.Code != http.StatusBadRequest || log.String() != "" {
		t.Errorf("status = %d, want 400 and an empty log; log:\n%s", w.Code, log.String())
	}
}

func TestRefusals(t *testing.T) {
	target := startTarget(t, func(http.ResponseWriter, *http.Request) {})
	w := newWorld(t, &Service{Target: target.URL, RejectInproxy: true})
	for _, name := range []string{"X-Forwarded-For", "X-Forwarded-Server", "X-Forwarded-Host", "Forwarded"} {
		if resp, body := w.get("/", name+": x"); resp.StatusCode != http.StatusForbidden || !strings.Contains(body, "I2P only") {
			t.Errorf("response with %s = %s %q, want 403", name, resp.Status, body)
		}
	}
	if resp, _ := w.get("/"); resp.StatusCode != http.StatusOK {
		t.Errorf("status without inproxy headers = %s, want 200", resp.Status)
	}
	conn := w.dial()
	io.WriteString(conn, "CONNECT example.com:443 HTTP/1.1\r\nHost: example.com:443\r\n\r\n")
	if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || resp.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("CONNECT = %v, %v; want 405", resp, err)
	}
}

func TestMaxPerRemote(t *testing.T) {
	started, release := make(chan bool), make(chan bool)
	target := startTarget(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			started <- true
			<-release
		}
	})
	w := newWorld(t, &Service{Target: target.URL, MaxPerRemote: 1})
	slow := w.dial()
	io.WriteString(slow, "GET /slow HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	<-started
	if resp, _ := w.get("/"); resp.StatusCode != http.StatusTooManyRequests || resp.Header.Get("Retry-After") == "" {
		t.Errorf("second concurrent response = %v, want 429 with Retry-After", resp)
	}
	close(release)
	io.Copy(io.Discard, slow)
	if resp, _ := w.get("/"); resp.StatusCode != http.StatusOK {
		t.Errorf("status after the first request finished = %s, want 200", resp.Status)
	}
}

// TestUploadIsRefusedBeforeItIsSent checks that the target can accept or refuse a large request with
// Expect: 100-continue before the body is sent.
func TestUploadIsRefusedBeforeItIsSent(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/take" {
			io.Copy(io.Discard, r.Body)
			return
		}
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	})
	w := newWorld(t, &Service{Target: target.URL})
	for path, want := range map[string][]int{"/take": {100, 200}, "/refuse": {413}} {
		conn := w.dial()
		in := bufio.NewReader(conn)
		io.WriteString(conn, requestHead("POST", path, smallBodySize+1, "Expect: 100-continue"))
		for _, status := range want {
			resp, err := http.ReadResponse(in, nil)
			if err != nil || resp.StatusCode != status {
				t.Fatalf("POST %s = %v, %v; want %d", path, resp, err, status)
			}
			if status == 100 {
				conn.Write(make([]byte, smallBodySize+1))
			}
		}
	}
}
