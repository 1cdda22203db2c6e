package proxy

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/inflight"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A liveCopy is a simSite that one machine serves at a time, before an application with a few workers. A
// request for /20s takes that long.
type liveCopy struct {
	simNode
	hung, broken, slow atomic.Bool // for all pages
	requests           atomic.Int32
	work               inflight.Counter

	mu       sync.Mutex
	duty     backend.Duty
	failedAt time.Time // of the first report that could move the live copy
	last     error
}

func newLiveCopy(t *testing.T, s Service, workers int) *liveCopy {
	s.ResponseTimeout = backend.Duration(time.Minute)
	c := &liveCopy{duty: backend.Duty{Chosen: true, OneAtATime: true}}
	startSimSite(t, &s, workers, func(conn net.Conn) { c.serve(t, conn) }, func(n simNode) backend.Node {
		c.simNode = n
		return c
	})
	time.Sleep(10 * time.Second)
	return c
}

func (c *liveCopy) serve(t *testing.T, conn net.Conn) {
	defer conn.Close()
	r, err := http.ReadRequest(bufio.NewReader(conn))
	for c.hung.Load() && retry.Sleep(t.Context(), time.Second) {
	}
	if err != nil {
		return
	}
	c.requests.Add(1)
	io.Copy(io.Discard, r.Body)
	duration, _ := time.ParseDuration(r.URL.Path[1:])
	if c.slow.Load() {
		duration = 30 * time.Second
	}
	retry.Sleep(t.Context(), duration)

	if c.broken.Load() || r.URL.Path == "/broken" {
		io.WriteString(conn, "HTTP/1.0 500 X\r\n\r\n")
		return
	}
	io.WriteString(conn, "HTTP/1.0 200 X\r\n\r\n")
	switch r.URL.Path {
	case "/large":
		time.Sleep(time.Second) // ReverseProxy's flush of the header must not wait for a lock, which stops the clock
		conn.Write(make([]byte, 16<<20))
	case "/feed":
		io.Copy(io.Discard, conn)
	}
}

func (c *liveCopy) HasFailover() bool { return true }
func (c *liveCopy) BeginWork() func() { return c.work.Begin() }

func (c *liveCopy) Duty() backend.Duty {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.duty
}

func (c *liveCopy) setDuty(duty backend.Duty) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.duty = duty
}

func (c *liveCopy) ReportHealth(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = err
	if err != nil && !errors.Is(err, healthcheck.ErrBusy) && c.failedAt.IsZero() {
		c.failedAt = time.Now()
	}
}

func (c *liveCopy) health() (failedAt time.Time, last error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failedAt, c.last
}

// send sends text as a new visitor, which reads nothing, and leaves after a time.
func (c *liveCopy) send(text string, stay time.Duration) *streaming.Stream {
	conn := testkit.Must(c.sim.newPeer().send(text))
	time.AfterFunc(stay, func() { conn.Reset() })
	return conn
}

func (c *liveCopy) get(n int, path string, stay time.Duration) {
	for range n {
		c.send(requestHead("GET", path, 0), stay)
	}
}

// browse requests a page every 15 s.
func (c *liveCopy) browse(duration time.Duration) {
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(15 * time.Second) {
		c.get(1, "/page", 20*time.Second)
	}
}

// forEachTarget runs test in virtual time, with each kind of check.
func forEachTarget(t *testing.T, name string, workers int, test func(*testing.T, *liveCopy)) {
	for kind, s := range map[string]Service{"http": {}, "check-path": {CheckPath: "/health"}, "tcp": {Target: "tcp://127.0.0.1:1"}} {
		t.Run(name+"/"+kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newLiveCopy(t, s, workers)) })
		})
	}
}

// TestBusyIsNotDead checks that visitors cannot make an application with one worker count as failed.
func TestBusyIsNotDead(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const long = 5 * time.Minute
	for name, occupy := range map[string]func(*liveCopy){
		"a slow page":            func(c *liveCopy) { c.get(1, "/55s", long) },
		"pages that queue":       func(c *liveCopy) { c.get(16, "/20s", long) },
		"pages that are dropped": func(c *liveCopy) { c.get(6, "/55s", time.Second) },
		"a broken page":          func(c *liveCopy) { c.get(9, "/broken", time.Second) },
		"an unread download":     func(c *liveCopy) { c.get(1, "/large", long) },
		"a quiet feed":           func(c *liveCopy) { c.get(1, "/feed", long) },
		"half a request":         func(c *liveCopy) { c.send("GET", long) },
		"a stalled upload": func(c *liveCopy) {
			c.send(requestHead("POST", "/", 1<<20)+strings.Repeat("x", 300<<10), long)
		},
		"slow pages behind a feed": func(c *liveCopy) {
			c.get(1, "/feed", 3*time.Minute)
			time.Sleep(time.Second)
			c.get(3, "/55s", time.Second)
		},
		"a steady overload": func(c *liveCopy) {
			for range 20 {
				c.get(1, "/25s", time.Second)
				time.Sleep(10 * time.Second)
			}
		},
		"only slow pages": func(c *liveCopy) {
			c.slow.Store(true)
			time.AfterFunc(long, func() { c.slow.Store(false) })
		},
	} {
		forEachTarget(t, name, 1, func(t *testing.T, c *liveCopy) {
			began := time.Now()
			occupy(c)
			c.browse(7 * time.Minute)
			failedAt, last := c.health()
			if !failedAt.IsZero() {
				t.Errorf("the application counted as failed after %v", failedAt.Sub(began))
			}
			if last != nil {
				t.Errorf("health at the end = %v, want nil", last)
			}
		})
	}
}

// TestHungApplicationFails checks that neither old streams nor new visitors excuse a hang for good.
func TestHungApplicationFails(t *testing.T) {
	forEachTarget(t, "hung", 4, func(t *testing.T, c *liveCopy) {
		c.get(2, "/feed", time.Hour)
		c.browse(time.Minute)
		began := time.Now()
		c.hung.Store(true)
		c.browse(15 * time.Second)
		if _, err := c.health(); !errors.Is(err, healthcheck.ErrBusy) {
			t.Errorf("health after 15s = %v, want a busy target", err)
		}

		c.browse(time.Minute)
		if failedAt, err := c.health(); failedAt.Sub(began) < time.Minute {
			t.Errorf("after 75s: failed at %v with %v, want a failure once response-timeout has passed", failedAt, err)
		}
		c.hung.Store(false)
		time.Sleep(15 * time.Second)
		if _, err := c.health(); err != nil {
			t.Errorf("health after the hang = %v, want nil", err)
		}
	})
}

func TestCandidateChecksWithoutVisitors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLiveCopy(t, Service{CheckInterval: backend.Duration(time.Hour)}, 1)
		c.broken.Store(true)
		c.setDuty(backend.Duty{OneAtATime: true})
		time.Sleep(time.Minute)
		if n := c.requests.Load(); n != 0 {
			t.Errorf("a standby got %d requests, want none", n)
		}

		c.setDuty(backend.Duty{OneAtATime: true, Candidate: true})
		time.Sleep(10 * time.Second)
		if failedAt, err := c.health(); failedAt.IsZero() {
			t.Errorf("health of a candidate whose pages fail = %v, want a failure", err)
		}
	})
}

func TestMoveWaitsForTheTarget(t *testing.T) {
	for path, want := range map[string]time.Duration{"/5s": 4 * time.Second, "/50s": 8 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := newLiveCopy(t, Service{}, 1)
			c.get(1, path, time.Minute)
			time.Sleep(time.Second)

			recalled := time.Now()
			c.setDuty(backend.Duty{OneAtATime: true})
			c.sim.site.ResetAll()
			c.work.Wait(t.Context())
			if got := time.Since(recalled).Round(time.Second); got != want {
				t.Errorf("the request for %s delayed the move by %v, want %v", path, got, want)
			}
		})
	}
}

// TestFailingTargetIsUnhealthy checks that a failed request causes a check, and that only the check
// decides.
func TestFailingTargetIsUnhealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLiveCopy(t, Service{}, 1)
		for range 20 {
			c.get(1, "/broken", time.Second)
			time.Sleep(200 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		checks := c.requests.Load() - 20
		if failedAt, _ := c.health(); !failedAt.IsZero() || checks < 1 || checks > 4 {
			t.Errorf("20 requests for a broken page: failure at %v after %d checks, want none after 1 to 4", failedAt, checks)
		}

		c.broken.Store(true)
		c.browse(time.Second)
		if failedAt, err := c.health(); failedAt.IsZero() || !strings.Contains(err.Error(), "GET /: status 500") {
			t.Errorf("health of a failing target = %v, want its status", err)
		}
	})
}
