package proxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/testkit"
)

// TestTargetFails checks that visitors get an error page without the target's address, and that the
// failure is logged once, with the address.
func TestTargetFails(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := ln.Addr().String()
	ln.Close()
	w := newWorld(t, &Service{Target: "http://" + addr})
	for range 3 {
		resp, body := w.get("/")
		if resp.StatusCode != http.StatusServiceUnavailable || !strings.Contains(body, "not running") {
			t.Errorf("response = %s: %s; want 503 stating that the site is not running", resp.Status, body)
		}
		checkNoLeak(t, resp, body)
	}
	if s := w.log.String(); strings.Count(s, "start it, or correct the setting target") != 1 || !strings.Contains(s, addr) {
		t.Errorf("while the target is down: want one log entry with its address and a hint; log:\n%s", s)
	}
	if ln, err = net.Listen("tcp", addr); err != nil {
		t.Skip("another process has taken the port: ", err)
	}
	server := &http.Server{}
	go server.Serve(ln)
	defer server.Close()
	w.get("/")
	if s := w.log.String(); strings.Count(s, "target recovered") != 1 {
		t.Errorf("after the target started: want one log entry about the recovery; log:\n%s", s)
	}
}

func TestTargetMisbehaves(t *testing.T) {
	garbage, _ := rawTarget(t, "SSH-2.0-OpenSSH\r\n\r\n")
	truncated, _ := rawTarget(t, "")
	release := make(chan bool)
	silent := startTarget(t, func(http.ResponseWriter, *http.Request) { <-release })
	defer close(release)
	for target, want := range map[string]int{garbage: 502, truncated: 502, silent.URL: 504} {
		timeout := time.Minute
		if want == http.StatusGatewayTimeout {
			timeout = 50 * time.Millisecond
		}
		w := newWorld(t, &Service{Target: target, ResponseTimeout: backend.Duration(timeout)})
		resp, body := w.get("/")
		if resp.StatusCode != want {
			t.Errorf("status = %s, want %d", resp.Status, want)
		}
		checkNoLeak(t, resp, body)
	}
}

// TestTargetBreaksOff checks that a truncated response does not look complete to the visitor.
func TestTargetBreaksOff(t *testing.T) {
	target, _ := rawTarget(t, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n")
	w := newWorld(t, &Service{Target: target})
	conn := w.dial()
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	if body, err := io.ReadAll(resp.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("body = %q, %v; want ErrUnexpectedEOF", body, err)
	}
}

// checkNoLeak fails the test if a response reveals anything about the target.
func checkNoLeak(t *testing.T, resp *http.Response, body string) {
	t.Helper()
	all := fmt.Sprint(resp.Header, body)
	for _, secret := range []string{"127.0.0.1", "localhost", "target", "dial", "refused", "Date", "Server"} {
		if strings.Contains(all, secret) {
			t.Errorf("response reveals %q: %s", secret, all)
		}
	}
}

// A reporter is a node that records the service's health reports.
type reporter struct {
	node
	reports chan error
}

func (r reporter) ReportHealth(err error) { r.reports <- err }

// TestTargetIsWatched checks that the target's availability is reported at startup and whenever it
// changes, and that a failure is reported with a suggested fix.
func TestTargetIsWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := reporter{reports: make(chan error, 100)}
		socket := filepath.Join(testkit.SocketDir(t), "gone.sock")
		p := &proxy{
			filter: filter{Service: Service{Target: "unix:" + socket}}, target: target{http: true, network: "unix", address: socket},
			health: health{log: slog.New(slog.DiscardHandler)},
		}
		ctx, cancel := context.WithCancel(t.Context())
		go p.runHealthChecks(ctx, r)
		synctest.Wait()
		if first, err := <-r.reports, <-r.reports; first != nil || err == nil || !strings.Contains(err.Error(), "start it, or correct the setting target") {
			t.Errorf("health at startup = %v, want nil followed by an error with a hint", err)
		}
		ln, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * downCheckInterval)
		if err := lastReport(r.reports); err != nil {
			t.Errorf("health after the target started = %v, want nil", err)
		}
		ln.Close()
		p.health.recordFailure(errors.New("a visitor was not served"))
		synctest.Wait()
		if lastReport(r.reports) == nil {
			t.Error("health after a failed request = nil, want an error")
		}
		cancel()
	})
}

// dialAndClose returns a connection that is already closed. A read from an open socket would stop the
// virtual clock.
func dialAndClose(_ context.Context, network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	if err == nil {
		conn.Close()
	}
	return conn, err
}

type failoverReporter struct{ reporter }

func (failoverReporter) HasFailover() bool { return true }

// TestCheckInterval checks that a failed target is reported after one check interval, even without
// visitors.
func TestCheckInterval(t *testing.T) {
	for setting, want := range map[time.Duration]time.Duration{0: 2 * time.Second, time.Hour: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			r, path := reporter{reports: make(chan error, 100)}, filepath.Join(testkit.SocketDir(t), "s")
			ln, err := net.Listen("unix", path)
			if err != nil {
				t.Fatal(err)
			}
			p := &proxy{
				filter: filter{Service: Service{CheckInterval: backend.Duration(setting)}}, target: target{network: "unix", address: path},
				health: health{log: slog.New(slog.DiscardHandler)}, dialSocket: dialAndClose,
			}
			go p.runHealthChecks(t.Context(), failoverReporter{r})
			synctest.Wait()
			ln.Close()
			start := time.Now()
			for <-r.reports == nil {
			}
			if elapsed := time.Since(start); elapsed != want {
				t.Errorf("check-interval %v: reported after %v, want %v", setting, elapsed, want)
			}
		})
	}
}

func lastReport(reports <-chan error) (err error) {
	for {
		select {
		case err = <-reports:
		default:
			return err
		}
	}
}
