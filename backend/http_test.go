package backend_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// fetch requests path and returns the response and its body.
func fetch(t *testing.T, client *http.Client, path string) (*http.Response, string) {
	t.Helper()
	resp, err := client.Get("http://site.i2p" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(body)
}

func TestHTTPRequestsCarryTheirRemote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			fmt.Fprint(w, req.RemoteAddr, " ", backend.RemoteOf(req.Context()).Destination.Base64())
		})))
		remote := r.net.NewRemote(0, false)
		browser := r.browser(remote)
		for range 2 {
			resp, body := fetch(t, browser, "/")
			addr, dest, _ := strings.Cut(body, " ")
			if !strings.HasPrefix(addr, remote.Destination.Base32()+":") || dest != remote.Destination.Base64() {
				t.Errorf("handler saw remote %.80s, want the visitor's address and Destination", body)
			}
			if date, ok := resp.Header["Date"]; ok {
				t.Errorf("response has Date %q, want none", date)
			}
		}
		if s := r.host.Stats(); s.Streams.Accepted != 1 {
			t.Errorf("two requests used %d streams, want 1", s.Streams.Accepted)
		}
		if err := stop(); err != nil {
			t.Error(err)
		}
		if backend.RemoteOf(t.Context()) != nil {
			t.Error("RemoteOf returned non-nil for a context without a request, want nil")
		}
	})
}

func TestHTTPWithoutHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		defer r.serve(backend.HTTP(80, nil))()
		if resp, _ := fetch(t, r.browser(r.net.NewRemote(0, false)), "/"); resp.StatusCode != http.StatusNotFound {
			t.Errorf("status = %s, want the 404 of http.DefaultServeMux", resp.Status)
		}
	})
}

// TestHTTPDrain checks that when the service is stopped, a response in progress arrives complete,
// idle connections are closed, and new connections are refused.
func TestHTTPDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 200 << 10
		begun := make(chan bool)
		slow := backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if req.URL.Path == "/slow" {
				close(begun)
				time.Sleep(20 * time.Second)
				w.Write(seeded(size))
			}
		}))
		r := newRig(t, nil)
		defer r.stop()
		idle := r.browser(r.net.NewRemote(0, false))
		stop := r.serve(slow)
		fetch(t, idle, "/")
		remote := r.net.NewRemote(0, false)
		got := make(chan string)
		go func() {
			_, body := fetch(t, r.browser(remote), "/slow")
			got <- body
		}()
		<-begun
		stopped := make(chan error)
		go func() { stopped <- stop() }()
		time.Sleep(10 * time.Second)
		if open := r.host.Stats().Streams.Open; open != 1 {
			t.Errorf("%d streams open with one request in flight, want 1", open)
		}
		if _, err := remote.Stack.Dial(t.Context(), streaming.NewRemote(r.keys.Destination), 0, 80); !errors.Is(err, streaming.ErrRefused) {
			t.Errorf("Dial during shutdown = %v, want ErrRefused", err)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
		if body := <-got; body != string(seeded(size)) {
			t.Errorf("response has %d bytes, want %d", len(body), size)
		}
	})
}

// TestRunLetsResponsesArrive checks that data written by the service still arrives when Run stops
// the service and its Host.
func TestRunLetsResponsesArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := makeRig(t, nil)
		defer r.stop()
		const size = 100 << 10
		ctx, cancel := context.WithCancel(t.Context())
		service := backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Write(seeded(size))
			cancel()
		}))
		done := make(chan error, 1)
		go func() { done <- host.Run(ctx, r.host, service) }()
		synctest.Wait()
		_, body := fetch(t, r.browser(r.net.NewRemote(0, false)), "/")
		if body != string(seeded(size)) {
			t.Errorf("response has %d bytes, want %d", len(body), size)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestHTTPCutsOffWhatNeverEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		begun := make(chan bool)
		stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
			close(begun)
			<-req.Context().Done()
		})))
		conn := r.dial(r.net.NewRemote(0, false), 80)
		io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		<-begun
		stopAt := time.Now()
		if err := stop(); err == nil || time.Since(stopAt) != graceful.DefaultLimit {
			t.Errorf("stop returned %v after %v, want an error after %v", err, time.Since(stopAt), graceful.DefaultLimit)
		}
	})
}

func TestHTTPEndsSlowRequests(t *testing.T) {
	for name, test := range map[string]struct {
		request string
		after   time.Duration
	}{
		"header": {"GET / HTTP/1.1\r\nHost:", backend.HeaderTimeout},
		"idle":   {"GET / HTTP/1.1\r\nHost: x\r\n\r\n", backend.KeepAlive},
		"body":   {"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf", backend.BodyStallTimeout},
		"unread": {"POST /unread HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf", backend.BodyStallTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil)
				defer r.stop()
				stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
					if req.URL.Path == "/unread" {
						return
					}
					if _, err := io.ReadAll(req.Body); err != nil {
						panic(http.ErrAbortHandler)
					}
				})))
				conn := r.dial(r.net.NewRemote(0, false), 80)
				io.WriteString(conn, test.request)
				began := time.Now()
				io.Copy(io.Discard, conn)
				if took := time.Since(began); took < test.after || took > test.after+5*time.Second {
					t.Errorf("connection closed after %v, want %v", took, test.after)
				}
				conn.Close()
				if err := stop(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// TestHTTPTakesLongBodies checks that a body with the longest pauses is read completely if it keeps the
// minimum rate, and that the connection still works afterwards.
func TestHTTPTakesLongBodies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			body, err := io.ReadAll(req.Body)
			req.Body.Read(make([]byte, 1)) // some handlers read again after EOF
			time.Sleep(2 * backend.BodyStallTimeout)
			fmt.Fprint(w, len(body), err, req.Context().Err())
		})))
		conn := r.dial(r.net.NewRemote(0, false), 80)
		io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 500000\r\n\r\n")
		for range 5 {
			time.Sleep(backend.BodyStallTimeout - time.Second)
			conn.Write(make([]byte, 100_000))
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		if body, _ := io.ReadAll(resp.Body); string(body) != "500000 <nil> <nil>" {
			t.Errorf("response = %q, want the body's size and no errors", body)
		}
		conn.Close()
		if err := stop(); err != nil {
			t.Error(err)
		}
	})
}

func TestHTTPLogsNoRemotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := newRig(t, func(c *host.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(panictest.OnPurpose) })))
		remote := r.net.NewRemote(0, false)
		if resp, err := r.browser(remote).Get("http://x.i2p/"); err == nil {
			t.Errorf("panicking handler produced response %v, want an error", resp.Status)
		}
		if err := stop(); err != nil {
			t.Error(err)
		}
		r.stop()
		if s := log.String(); !strings.Contains(s, panictest.OnPurpose) || strings.Contains(s, ".b32.i2p") {
			t.Errorf("log = %s, want the panic and no b32 address", s)
		}
	})
}

func TestHTTPFailsOnATakenPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		both := backend.Services(backend.HTTP(80, http.NotFoundHandler()), backend.HTTP(80, http.NotFoundHandler()))
		if err := both.Serve(t.Context(), r.host); !errors.Is(err, streaming.ErrPortInUse) || !strings.Contains(err.Error(), "a port of its own") {
			t.Errorf("Serve = %v, want ErrPortInUse with a hint", err)
		}
	})
}

// TestHTTPAnswersBeforeTheBody checks that a client gets an immediate response while it waits for
// 100 Continue or is still sending its body.
func TestHTTPAnswersBeforeTheBody(t *testing.T) {
	const maxDelay = 200 * time.Millisecond
	const expects = "Expect: 100-continue\r\n"
	for name, test := range map[string]struct {
		path, header, body string
		status             int
		closes             bool
	}{
		"Expect, accepted":           {"/take", expects + "Content-Length: 5\r\n", "hello", 200, true},
		"Expect, refused":            {"/refuse", expects + "Content-Length: 5\r\n", "", 405, true},
		"Expect, large body refused": {"/refuse", expects + "Content-Length: 10000000\r\n", "", 405, true},
		"refused during the body":    {"/refuse", "Content-Length: 100000\r\n", "a part", 405, true},
		"chunked body refused":       {"/refuse", "Transfer-Encoding: chunked\r\n", "6\r\na part\r\n", 405, true},
		"complete body refused":      {"/refuse", "Content-Length: 5\r\n", "hello", 405, false},
		"body ignored":               {"/ignore", "Content-Length: 5000\r\n", "a part", 200, true},
		"body over the limit":        {"/limit", "Content-Length: 100000\r\n", strings.Repeat("x", 2000), 413, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil)
				defer r.stop()
				stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
					switch req.URL.Path {
					case "/take":
						io.Copy(w, req.Body)
					case "/refuse":
						http.Error(w, "no", http.StatusMethodNotAllowed)
					case "/limit":
						if _, err := io.ReadAll(http.MaxBytesReader(w, req.Body, 1000)); err != nil {
							http.Error(w, "no", http.StatusRequestEntityTooLarge)
						}
					}
				})))
				conn := r.dial(r.net.NewRemote(0, false), 80)
				in := bufio.NewReader(conn)
				began := time.Now()
				io.WriteString(conn, "POST "+test.path+" HTTP/1.1\r\nHost: x\r\n"+test.header+"\r\n")
				if strings.Contains(test.header, expects) && test.status == 200 {
					if resp, err := http.ReadResponse(in, nil); err != nil || resp.StatusCode != 100 {
						t.Fatalf("first response = %v, %v; want 100 Continue", resp, err)
					}
				}
				io.WriteString(conn, test.body)
				resp, err := http.ReadResponse(in, nil)
				if err != nil {
					t.Fatal(err)
				}
				io.Copy(io.Discard, resp.Body)
				if took := time.Since(began); resp.StatusCode != test.status || resp.Close != test.closes || took > maxDelay {
					t.Errorf("response = %s after %v, Close = %v; want %d within %v, Close = %v", resp.Status, took, resp.Close, test.status, maxDelay, test.closes)
				}
				if test.closes {
					io.Copy(io.Discard, in)
					if took := time.Since(began); took > 10*time.Second {
						t.Errorf("connection closed after %v, want at most 10s", took)
					}
				}
				conn.Close()
				if err := stop(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// TestHTTPAnswersAcceptedConnections checks that a request is answered if its connection was
// accepted before the service was stopped, even if the request arrives afterwards.
func TestHTTPAnswersAcceptedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		defer r.stop()
		stop := r.serve(backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") })))
		conn := r.dial(r.net.NewRemote(0, false), 80)
		defer conn.Close()
		fmt.Fprint(conn, "GET / HTTP/1.1\r\n")
		synctest.Wait()
		time.Sleep(time.Second)
		stopped := make(chan error, 1)
		go func() { stopped <- stop() }()
		time.Sleep(12 * time.Second) // a router's first timeout, and a slow path
		fmt.Fprint(conn, "Host: x\r\n\r\n")
		response, err := io.ReadAll(conn)
		if err != nil || !strings.HasSuffix(string(response), "hello") {
			t.Errorf("response = %q, %v; want the page", response, err)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}

// TestSilentConnectionDelaysShutdownBriefly has a connection that a browser has opened in advance.
func TestSilentConnectionDelaysShutdownBriefly(t *testing.T) {
	for limit, want := range map[time.Duration]time.Duration{time.Second: time.Second, 8 * time.Second: 8 * time.Second, time.Minute: backend.FirstRequestTimeout - time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil)
			defer r.stop()
			ctx, cancel := context.WithCancelCause(t.Context())
			stopped := make(chan error, 1)
			go func() { stopped <- backend.HTTP(80, http.NotFoundHandler()).Serve(ctx, r.host) }()
			synctest.Wait()
			defer r.dial(r.net.NewRemote(0, false), 80).Close()
			time.Sleep(time.Second)

			began := time.Now()
			cancel(&backend.Ending{Limit: limit})
			if err := <-stopped; err != nil || (time.Since(began)-want).Abs() > time.Second {
				t.Errorf("with a limit of %v, Serve = %v after %v, want nil after %v", limit, err, time.Since(began), want)
			}
		})
	}
}
