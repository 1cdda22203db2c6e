package backend_test

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// TestHijackedConnectionsDrain checks that a WebSocket gets as much time as a request, whether or not
// its handler has returned.
func TestHijackedConnectionsDrain(t *testing.T) {
	for name, run := range map[string]func(func()){"in the handler": func(f func()) { f() }, "after the handler": func(f func()) { go f() }} {
		for _, leavesAfter := range []time.Duration{10 * time.Second, time.Hour} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, nil)
					defer r.stop()
					stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
						conn, _, _ := http.NewResponseController(w).Hijack()
						run(func() {
							io.Copy(conn, conn)
							conn.Close()
						})
					})))
					conn := r.dial(r.net.NewRemote(0, false), 80)
					io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
					time.Sleep(time.Second)
					began, lasted := time.Now(), make(chan time.Duration, 1)
					go func() {
						for time.Since(began) < leavesAfter && isEchoed(conn) {
							time.Sleep(100 * time.Millisecond)
						}
						conn.Close()
						lasted <- time.Since(began)
					}()
					err := stop()
					stopped, want := time.Since(began), min(leavesAfter, graceful.DefaultLimit)
					if got := <-lasted; (got-want).Abs() > time.Second || (stopped-want).Abs() > time.Second {
						t.Errorf("the connection lasted %v and the service %v, want %v", got, stopped, want)
					}
					if cutOff := leavesAfter > graceful.DefaultLimit; (err != nil) != cutOff {
						t.Errorf("stop = %v, want an error: %v", err, cutOff)
					}
				})
			})
		}
	}
}

func isEchoed(conn net.Conn) bool {
	io.WriteString(conn, "x")
	_, err := conn.Read(make([]byte, 1))
	return err == nil
}

func TestHandlerLearnsOfDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			<-backend.Draining(req.Context())
			io.WriteString(w, "goodbye")
		})))
		conn := r.dial(r.net.NewRemote(0, false), 80)
		io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		time.Sleep(time.Minute)
		began := time.Now()
		if err := stop(); err != nil || time.Since(began) > time.Second {
			t.Errorf("stop = %v after %v, want nil immediately", err, time.Since(began))
		}
		if response, _ := io.ReadAll(conn); !strings.HasSuffix(string(response), "goodbye") {
			t.Errorf("response = %q, want the handler's last words", response)
		}
	})
}

func TestHTTPRequiresAMinimumRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		failedAfter := make(chan time.Duration, 1)
		defer r.serve(backend.HTTP(80, http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
			began := time.Now()
			io.Copy(io.Discard, req.Body)
			failedAfter <- time.Since(began)
		})))()
		conn := r.dial(r.net.NewRemote(0, false), 80)
		defer conn.Close()
		io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n")
		for len(failedAfter) == 0 {
			conn.Write(make([]byte, backend.MinBodyRate/2))
			time.Sleep(time.Second)
		}
		if got, want := <-failedAfter, 2*backend.BodyStallTimeout; (got - want).Abs() > 5*time.Second {
			t.Errorf("a body at half the minimum rate failed after %v, want %v", got, want)
		}
	})
}

func TestHTTPCountsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		defer r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			switch req.URL.Path {
			case "/slow":
				w.WriteHeader(http.StatusEarlyHints)
				time.Sleep(2 * time.Second)
				io.WriteString(w, "begun")
				time.Sleep(20 * time.Second)
			case "/missing":
				http.NotFound(w, req)
			case "/bug":
				panic(panictest.OnPurpose)
			}
		})))()
		for _, path := range []string{"/", "/slow", "/missing", "/bug"} {
			conn := r.dial(r.net.NewRemote(0, false), 80)
			io.WriteString(conn, "GET "+path+" HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
			io.Copy(io.Discard, conn)
			conn.Close()
		}
		s := r.host.Stats().Requests
		if s.ByClass != [5]uint64{0, 2, 0, 1, 1} || s.Latency != 2*time.Second || s.Median != 0 || s.P95 != 2*time.Second {
			t.Errorf("stats = %+v, want two 2xx, a 4xx and a 5xx, of which one took 2s", s)
		}
		if s.Within[4] != (host.LatencyCount{Limit: time.Second, Count: 3}) || s.Within[5] != (host.LatencyCount{Limit: 3 * time.Second, Count: 4}) {
			t.Errorf("histogram = %v, want 3 within 1s and 4 within 3s", s.Within)
		}
	})
}

func TestDrainingFollowsDuty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(c *host.Config) { c.Failover = true })
		defer r.stop()
		update := backend.WatchDraining(t.Context(), r.host)
		for range 2 {
			draining := update()
			time.Sleep(time.Minute)
			if syncs.IsClosed(draining) {
				t.Fatal("Draining is closed while the machine is in service")
			}
			r.host.SetDrained(true)
			time.Sleep(2 * backend.DutyPollInterval)
			if !syncs.IsClosed(draining) {
				t.Fatal("Draining is open after a drain")
			}
			r.host.SetDrained(false)
		}
	})
}
