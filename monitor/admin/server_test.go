package admin

import (
	"cmp"
	"compress/gzip"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// testSnapshot returns a Snapshot with one required and one advisory check.
func testSnapshot(ready bool) *Snapshot {
	s := &Snapshot{Role: RoleSAM, Name: "it", Status: map[string]int{"streams": 3}}
	s.Need("router", ready, "session held", "no session")
	s.Advise("balancer", false, "", "away")
	Measure(s, "onelease_sam_streams", 3)
	MeasureIf(s, "onelease_sam_router_up", true, "a")
	return s
}

// since matches the suffix that /readyz adds to a failed check.
var since = regexp.MustCompile(`(?m) \(since [0-9:]+Z, 0 s\)$`)

// get sends a GET request to h and returns the status code and body.
func get(h http.Handler, path string) (int, string) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code, w.Body.String()
}

func TestLine(t *testing.T) {
	for want, s := range map[string]*Snapshot{
		"ready; balancer: away":           testSnapshot(true),
		"not ready; router: no session":   testSnapshot(false),
		"ready: 3 streams":                {Brief: "3 streams"},
		"ready: 3 streams; router a: off": {Brief: "3 streams", Checks: []Check{{Name: "members", OK: true}, {Name: "router a", Text: "off", Advisory: true}}},
	} {
		if got := s.Line(); got != want {
			t.Errorf("Line() = %q, want %q", got, want)
		}
	}
}

// TestLines checks that the function returned by Lines keeps failing while the node is stuck, and
// returns the status line once it responds.
func TestLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		statusLine := Lines(func() *Snapshot { <-release; return testSnapshot(true) })
		for range 2 {
			if line, err := statusLine(t.Context()); !errors.Is(err, errStuck) || line != "" {
				t.Errorf("status of a stuck node = %q, %v; want errStuck", line, err)
			}
		}
		close(release)
		if line, err := statusLine(t.Context()); err != nil || line != "ready; balancer: away" {
			t.Errorf("status after recovery = %q, %v; want the ready line", line, err)
		}
	})
}

func TestHandler(t *testing.T) {
	for _, c := range []struct {
		ready      bool
		path, want string
		code       int
	}{
		{true, "/readyz", "[+] router: session held\n[!] balancer: away\n", 200},
		{false, "/readyz", "[-] router: no session\n[!] balancer: away\n", 503},
		{false, "/livez", "[+] process: responding\n", 200},
		{false, "/status.json", `"ready": false`, 200},
		{true, "/status.json", `"streams": 3`, 200},
		{true, "/metrics", "onelease_sam_streams 3\n", 200},
		{true, "/metrics", `onelease_sam_router_up{router="a"} 1` + "\n", 200},
		{true, "/metrics", `onelease_node_info{name="it",role="sam"} 1` + "\n", 200},
		{true, "/metrics", "onelease_ready 1\n", 200},
		{false, "/metrics", `onelease_check_ok{check="router"} 0` + "\n", 200},
		{true, "/metrics", "# TYPE go_goroutines gauge\n", 200},
		{true, "/debug/pprof/goroutine?debug=1", "goroutine profile: total", 200},
		{true, "/", "<title>Onelease</title>", 200},
		{true, "/history.json", `"role":"sam"`, 200},
		{true, "/page.js", "status.json", 200},
		{true, "/charts.js", "Charts of the history", 200},
		{true, "/page.css", "max-width", 200},
		{true, "/nothing", "404", 404},
	} {
		code, text := get(newTestWatcher(t, func() *Snapshot { return testSnapshot(c.ready) }).Handler(), c.path)
		text = since.ReplaceAllString(text, "")
		if code != c.code || !strings.Contains(text, c.want) {
			t.Errorf("GET %s with ready = %v: status %d, want %d with %q: %.300s", c.path, c.ready, code, c.code, c.want, text)
		}
	}
}

// TestHandlerRefuses checks that POST is rejected, and that a metric missing from the table is an
// error.
func TestHandlerRefuses(t *testing.T) {
	h := newTestWatcher(t, func() *Snapshot {
		s := testSnapshot(true)
		Measure(s, "onelease_invented", 1)
		return s
	}).Handler()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/status.json", nil))
	if w.Code != http.StatusMethodNotAllowed {
		t.Errorf("POST status = %d, want 405", w.Code)
	}
	if code, text := get(h, "/metrics"); code != 500 || !strings.Contains(text, "onelease_invented") {
		t.Errorf("GET /metrics with an unknown metric: status %d, want 500 naming the metric: %.200s", code, text)
	}
}

// TestMetricsAtOnce checks that concurrent scrapes share one Snapshot without modifying it.
func TestMetricsAtOnce(t *testing.T) {
	release := make(chan struct{})
	s := testSnapshot(true)
	s.samples = append(make([]sample, 0, 16), s.samples...) // spare capacity would expose a racy append
	w := newTestWatcher(t, func() *Snapshot { <-release; return s })
	h := w.Handler()
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			if code, text := get(h, "/metrics"); code != 200 {
				t.Errorf("GET /metrics: status %d, want 200: %s", code, text)
			}
		})
	}
	close(release)
	wg.Wait()
}

// TestStuck checks that a deadlocked node fails its liveness check, and that its Source is called
// only once regardless of the number of requests.
func TestStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		var calls atomic.Int32
		w := Watch(func() *Snapshot { calls.Add(1); <-stuck; return testSnapshot(true) })
		defer w.Close()
		h := w.Handler()
		for _, path := range []string{"/livez", "/readyz"} {
			start := time.Now()
			if code, text := get(h, path); code != 503 || !strings.Contains(text, "[-] process: ") || time.Since(start) != snapshotTimeout {
				t.Errorf("GET %s: status %d after %v, want 503 after snapshotTimeout: %s", path, code, time.Since(start), text)
			}
		}
		if code, _ := get(h, "/metrics"); code != 500 || calls.Load() != 1 {
			t.Errorf("GET /metrics: status %d after %d Source calls, want 500 and 1", code, calls.Load())
		}
		close(stuck)
		synctest.Wait()
		if code, _ := get(h, "/livez"); code != 200 || calls.Load() != 2 {
			t.Errorf("GET /livez after recovery: status %d after %d Source calls, want 200 and 2", code, calls.Load())
		}
	})
}

// serve starts an Endpoint for a ready node.
func serve(t *testing.T, c Config) *Endpoint {
	t.Helper()
	c.Logger = slog.New(slog.DiscardHandler)
	c.Dir = cmp.Or(c.Dir, t.TempDir())
	e, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.Serve(func() *Snapshot { return testSnapshot(true) }))
	return e
}

// TestHost checks that without a token only loopback Host headers are accepted, which prevents DNS
// rebinding.
func TestHost(t *testing.T) {
	e := serve(t, Config{Listen: "127.0.0.1:0"})
	for host, want := range map[string]int{"": 200, "localhost": 200, "[::1]:80": 200, "rebound.example": 403, "127.0.0.1.example:80": 403} {
		r, _ := http.NewRequest(http.MethodGet, "http://"+e.Addr()+"/readyz", nil)
		r.Host = host
		response, err := http.DefaultTransport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("Host %q: status %s, want %d", host, response.Status, want)
		}
	}
}

// certificate creates a certificate for 127.0.0.1 and returns the paths of the certificate and its
// key.
func certificate(t *testing.T) (cert, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "it"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return testkit.TempFile(t, "file", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), 0o644),
		testkit.TempFile(t, "file", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})), 0o600)
}

// TestToken checks that an Endpoint with TLS and a token reveals nothing to a client that lacks
// either.
func TestToken(t *testing.T) {
	cert, key := certificate(t)
	token, wrong := testkit.TempFile(t, "file", strings.Repeat("t", MinToken), 0o600), testkit.TempFile(t, "file", strings.Repeat("w", MinToken), 0o600)
	e := serve(t, Config{Listen: "0.0.0.0:0", TLSCert: cert, TLSKey: key, TokenFile: token})
	_, port, _ := net.SplitHostPort(e.Addr())
	addr := net.JoinHostPort("127.0.0.1", port)
	for name, c := range map[string]struct {
		client  Client
		wantErr string
	}{
		"with both":   {Client{Addr: addr, TokenFile: token, CAFile: cert}, ""},
		"no token":    {Client{Addr: addr, CAFile: cert}, "requires a token"},
		"wrong token": {Client{Addr: addr, TokenFile: wrong, CAFile: cert}, "requires a token"},
		"no TLS":      {Client{Addr: addr, TokenFile: token}, "400 Bad Request"},
	} {
		report, err := c.client.Report(context.Background())
		switch {
		case c.wantErr == "" && (err != nil || !report.Ready || report.Name != "it"):
			t.Errorf("%s: Report = %+v, %v; want a ready node", name, report, err)
		case c.wantErr != "" && (err == nil || !strings.Contains(err.Error(), c.wantErr) || report.Role != ""):
			t.Errorf("%s: error = %v, want one containing %q; report = %+v", name, err, c.wantErr, report)
		}
	}
	h := e.protect(newTestWatcher(t, func() *Snapshot { return testSnapshot(true) }).Handler())
	for _, path := range []string{"/metrics", "/livez", "/readyz", "/status.json", "/history.json", "/debug/pprof/", "/page.html", "/page/page.js", "/debug/pprof/profile"} {
		if code, text := get(h, path); code != 401 || strings.Contains(text, "onelease_") || strings.Contains(text, "session held") {
			t.Errorf("GET %s without a token: status %d, want 401 and no data: %s", path, code, text)
		}
	}
}

func TestClient(t *testing.T) {
	e := serve(t, Config{Listen: Unix + testkit.SocketDir(t) + "/s"})
	report, err := (&Client{Addr: e.Addr()}).Report(context.Background())
	if err != nil || report.Role != RoleSAM || len(report.Checks) != 2 || !json.Valid(report.Status.(json.RawMessage)) {
		t.Errorf("Report over a Unix socket = %+v, %v; want a SAM bridge with 2 checks", report, err)
	}
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") }))
	defer other.Close()
	for addr, want := range map[string]error{"here": ErrConfig, Unix + testkit.SocketDir(t) + "/none": ErrNotRunning} {
		if _, err := (&Client{Addr: addr}).Report(context.Background()); !errors.Is(err, want) {
			t.Errorf("Report from %s: error = %v, want %v", addr, err, want)
		}
	}
	if _, err := (&Client{Addr: other.Listener.Addr().String()}).Report(context.Background()); err == nil || !strings.Contains(err.Error(), "not an Onelease admin address") {
		t.Errorf("Report from another kind of server: error = %v, want not an Onelease admin address", err)
	}
}

// TestHistoryPacked checks that the history is compressed for clients that accept gzip.
func TestHistoryPacked(t *testing.T) {
	h := newTestWatcher(t, func() *Snapshot { return testSnapshot(true) }).Handler()
	_, plain := get(h, "/history.json")
	r := httptest.NewRequest(http.MethodGet, "/history.json", nil)
	r.Header.Set("Accept-Encoding", "gzip, br")
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	unpacked, err := gzip.NewReader(w.Body)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(unpacked)
	if err != nil || w.Header().Get("Content-Encoding") != "gzip" || len(text) != len(plain) {
		t.Errorf("error %v, header %v, decompressed body %s; want gzip encoding of %s", err, w.Header(), text, plain)
	}
}
