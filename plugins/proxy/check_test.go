package proxy

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/testkit"
)

// newChecker returns a checker for an HTTP target.
func newChecker(t *testing.T, s Service, handler http.HandlerFunc) *checker {
	s.Target = startTarget(t, handler).URL
	p := testkit.Must(s.prepare())
	p.site, p.health.log = testkit.Keys(t).Destination, node{w: &world{}}.Logger()
	p.b32 = p.site.Base32()
	return &checker{proxy: p, dialTimeout: dialTimeout}
}

// checkLater runs a check as if minRequestInterval had passed.
func (c *checker) checkLater(t *testing.T) error {
	c.requestedAt = time.Time{}
	return c.check(t.Context())
}

// TestFailingTargetIsUnhealthy checks that a failed request causes a check, and that only the check
// decides.
func TestFailingTargetIsUnhealthy(t *testing.T) {
	var status, requests atomic.Int32
	c := newChecker(t, Service{}, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		if r.URL.Path != "/" || r.Header.Get(headerB32) != r.Host {
			t.Errorf("check requests %s of %s as %q, want / as the site itself", r.URL, r.Host, r.Header.Get(headerB32))
		}
		w.WriteHeader(int(status.Load()))
	})
	status.Store(http.StatusBadGateway)
	if err := c.checkLater(t); err != nil || requests.Load() != 0 {
		t.Errorf("check without a failed request = %v after %d requests, want nil after none", err, requests.Load())
	}
	c.health.recordResponse(http.StatusBadGateway)
	if err := c.checkLater(t); err == nil || !strings.Contains(err.Error(), "GET /: status 502") {
		t.Errorf("check of a failing target = %v, want its status", err)
	}
	status.Store(http.StatusUnauthorized)
	if err := c.checkLater(t); err != nil {
		t.Errorf("check of a target that demands a login = %v, want nil", err)
	}
	requests.Store(0)
	c.requestedAt = time.Time{}
	start := time.Now()
	for range 20 {
		c.health.recordResponse(http.StatusInternalServerError)
		if err := c.check(t.Context()); err != nil {
			t.Fatalf("check after a visitor found a failing page = %v, want nil", err)
		}
	}
	if most := 1 + int32(time.Since(start)/minRequestInterval); requests.Load() == 0 || requests.Load() > most {
		t.Errorf("20 failed requests caused %d checks, want 1 to %d", requests.Load(), most)
	}
}

func TestServedVisitorOutweighsFailingRoot(t *testing.T) {
	c := newChecker(t, Service{}, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) })
	c.health.suspect()
	if c.checkLater(t) == nil {
		t.Fatal("check = nil, want an error")
	}
	c.health.recordResponse(http.StatusOK)
	c.requestedAt = time.Now()
	if err := c.check(t.Context()); err != nil {
		t.Errorf("check after a visitor got a page = %v, want nil", err)
	}
}

func TestCheckPathDecidesAlone(t *testing.T) {
	var status atomic.Int32
	c := newChecker(t, Service{CheckPath: "/primary?x=1", Names: []string{"b32", "shop.i2p"}}, func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI != "/primary?x=1" || r.Host != "shop.i2p" {
			t.Errorf("check requests %s of %s, want the path at the site's name", r.RequestURI, r.Host)
		}
		w.WriteHeader(int(status.Load()))
	})
	for code, healthy := range map[int32]bool{200: true, 302: true, 404: false, 503: false} {
		status.Store(code)
		err := c.checkLater(t)
		c.health.recordResponse(http.StatusOK)
		c.requestedAt = time.Now()
		if again := c.check(t.Context()); (err == nil) != healthy || (again == nil) != healthy {
			t.Errorf("checks with status %d = %v and %v, want healthy = %v", code, err, again, healthy)
		}
	}
}

func TestCheckPathIsValidated(t *testing.T) {
	for _, s := range []Service{
		{Target: "http://127.0.0.1:1", CheckPath: "health"},
		{Target: "http://127.0.0.1:1", CheckPath: "http://example.org/"},
		{Target: "http://127.0.0.1:1", CheckPath: "/%zz"},
		{Target: "tcp://127.0.0.1:1", CheckPath: "/"},
	} {
		if err := s.Check(); err == nil || !strings.Contains(err.Error(), "check-path") {
			t.Errorf("Check with %q for %s = %v, want an error that names the setting", s.CheckPath, s.Target, err)
		}
	}
}

// TestHungTargetIsUnhealthy checks the whole way from a visitor's stalled request to the report.
func TestHungTargetIsUnhealthy(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for timeouts")
	}
	t.Parallel()
	target := startTarget(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	reports := make(chan error, 100)
	w := newReportingWorld(t, &Service{Target: target.URL}, reports)
	conn := w.dial()
	testkit.Must(conn.Write([]byte("GET /page HTTP/1.1\r\nHost: site.i2p\r\n\r\n")))
	defer conn.Close()
	for timeout := time.After(time.Minute); ; {
		select {
		case err := <-reports:
			if _, failed := errors.AsType[checkError](err); failed {
				return
			}
		case <-timeout:
			t.Fatal("the hung target was not reported")
		}
	}
}

func TestServerErrorClosesTheConnection(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/broken" {
			w.WriteHeader(http.StatusBadGateway)
		}
	})
	w := newWorld(t, &Service{Target: target.URL})
	client := &http.Client{Transport: new(http.Transport)}
	defer client.CloseIdleConnections()
	for path, want := range map[string]bool{"/": false, "/broken": true} {
		response := testkit.Must(client.Get("http://" + w.addr + path))
		response.Body.Close()
		if response.Close != want {
			t.Errorf("connection closed after %s = %v, want %v", path, response.Close, want)
		}
	}
}
