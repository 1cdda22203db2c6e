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
)

// A target that fails is told to visitors without its address, and to the operator
// with it and once.
func TestTargetFails(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := ln.Addr().String()
	ln.Close()
	w := newWorld(t, &Service{Target: "http://" + addr})
	for range 3 {
		answer, body := w.get("/")
		if answer.StatusCode != http.StatusServiceUnavailable || !strings.Contains(body, "not running") {
			t.Errorf("%s: %s", answer.Status, body)
		}
		checkSecret(t, answer, body)
	}
	if s := w.log.String(); strings.Count(s, "start it, or correct the setting target") != 1 || !strings.Contains(s, addr) {
		t.Errorf("log:\n%s", s)
	}
	if ln, err = net.Listen("tcp", addr); err != nil {
		t.Skip("another has taken the port: ", err)
	}
	server := &http.Server{}
	go server.Serve(ln)
	defer server.Close()
	w.get("/")
	if s := w.log.String(); strings.Count(s, "target recovered") != 1 {
		t.Errorf("log:\n%s", s)
	}
}

func TestTargetMisbehaves(t *testing.T) {
	garbage, _ := rawTarget(t, "SSH-2.0-OpenSSH\r\n\r\n")
	cut, _ := rawTarget(t, "")
	release := make(chan bool)
	silent := startTarget(t, func(http.ResponseWriter, *http.Request) { <-release })
	defer close(release)
	for target, want := range map[string]int{garbage: 502, cut: 502, silent.URL: 504} {
		patience := time.Minute
		if want == http.StatusGatewayTimeout {
			patience = 50 * time.Millisecond
		}
		w := newWorld(t, &Service{Target: target, ResponseTimeout: backend.Duration(patience)})
		answer, body := w.get("/")
		if answer.StatusCode != want {
			t.Errorf("%s, want %d", answer.Status, want)
		}
		checkSecret(t, answer, body)
	}
}

// A response that breaks off must not look whole.
func TestTargetBreaksOff(t *testing.T) {
	target, _ := rawTarget(t, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n")
	w := newWorld(t, &Service{Target: target})
	conn := w.dial()
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	if body, err := io.ReadAll(answer.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("%q, %v", body, err)
	}
}

// checkSecret fails the test if an answer of the proxy tells where the target is.
func checkSecret(t *testing.T, answer *http.Response, body string) {
	t.Helper()
	all := fmt.Sprint(answer.Header, body)
	for _, secret := range []string{"127.0.0.1", "localhost", "target", "dial", "refused", "Date", "Server"} {
		if strings.Contains(all, secret) {
			t.Errorf("tells %q: %s", secret, all)
		}
	}
}

// A reporter is a node whose owner shows how the service is.
type reporter struct {
	node
	reports chan error
}

func (r reporter) ReportHealth(err error) { r.reports <- err }

// Whether the target is there is reported at the start and while it runs, and what to do.
func TestTargetIsWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := reporter{reports: make(chan error, 100)}
		gone := filepath.Join(t.TempDir(), "gone.sock")
		p := &proxy{
			Service: Service{Target: "unix:" + gone}, target: target{http: true, network: "unix", address: gone},
			health: health{log: slog.New(slog.DiscardHandler), failures: make(chan struct{}, 1)},
		}
		ctx, cancel := context.WithCancel(t.Context())
		go p.watch(ctx, r)
		synctest.Wait()
		if first, err := <-r.reports, <-r.reports; first != nil || err == nil || !strings.Contains(err.Error(), "start it, or correct the setting target") {
			t.Errorf("at the start: %v", err)
		}
		ln, err := net.Listen("unix", gone)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * downCheckInterval)
		if err := latest(r.reports); err != nil {
			t.Errorf("when it is there: %v", err)
		}
		ln.Close()
		p.health.recordFailure(errors.New("a visitor was not served"))
		synctest.Wait()
		if latest(r.reports) == nil {
			t.Error("a visitor knows it, the status does not")
		}
		cancel()
	})
}

type oneOfSeveral struct{ reporter }

func (oneOfSeveral) HasFailover() bool { return true }

// Without any visitor, a lost target is reported after one interval.
func TestCheckInterval(t *testing.T) {
	for setting, want := range map[time.Duration]time.Duration{0: 2 * time.Second, time.Hour: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			r, path := reporter{reports: make(chan error, 100)}, filepath.Join(t.TempDir(), "s")
			ln, err := net.Listen("unix", path)
			if err != nil {
				t.Fatal(err)
			}
			p := &proxy{
				Service: Service{CheckInterval: backend.Duration(setting)}, target: target{network: "unix", address: path},
				health: health{log: slog.New(slog.DiscardHandler)},
			}
			go p.watch(t.Context(), oneOfSeveral{r})
			synctest.Wait()
			ln.Close()
			start := time.Now()
			for <-r.reports == nil {
			}
			if took := time.Since(start); took != want {
				t.Errorf("check-interval %v: reported after %v, want %v", setting, took, want)
			}
		})
	}
}

func latest(reports <-chan error) (err error) {
	for {
		select {
		case err = <-reports:
		default:
			return err
		}
	}
}
