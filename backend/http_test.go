package backend

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p/streaming"
)

// dial begins a stream of remote to a port of r's Destination.
func (r *streamRig) dial(remote *backendtest.StreamRemote, port uint16) net.Conn {
	r.t.Helper()
	conn, err := remote.Stack.Dial(r.t.Context(), streaming.NewRemote(r.keys.Destination), 0, port)
	if err != nil {
		r.t.Fatal(err)
	}
	return conn
}

// browser returns an HTTP client that dials from remote.
func (r *streamRig) browser(remote *backendtest.StreamRemote) *http.Client {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return remote.Stack.Dial(ctx, streaming.NewRemote(r.keys.Destination), 0, 80)
	}}
	r.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// fetch returns the body of an answer.
func fetch(t *testing.T, client *http.Client, path string) (*http.Response, string) {
	t.Helper()
	answer, err := client.Get("http://site.i2p" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer, string(body)
}

func TestHTTPRequestsCarryTheirRemote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 1, nil)
		defer r.stop()
		stop := r.serve(HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			fmt.Fprint(w, req.RemoteAddr, " ", RemoteOf(req.Context()).Destination.Base64())
		})))
		remote := r.net.NewRemote(0, false)
		browser := r.browser(remote)
		for range 2 {
			answer, body := fetch(t, browser, "/")
			addr, dest, _ := strings.Cut(body, " ")
			if !strings.HasPrefix(addr, remote.Destination.Base32()+":") || dest != remote.Destination.Base64() {
				t.Errorf("the remote is %.80s", body)
			}
			if date, ok := answer.Header["Date"]; ok {
				t.Errorf("the answer is dated %q", date)
			}
		}
		if s := r.host.Stats(); s.Streams.Accepted != 1 {
			t.Errorf("%d streams for two requests", s.Streams.Accepted)
		}
		if err := stop(); err != nil {
			t.Error(err)
		}
		if RemoteOf(t.Context()) != nil {
			t.Error("a context without a request has a remote")
		}
	})
}

// A response that is under way when the service is told to end arrives whole, idle
// connections are closed, and no new one is accepted.
func TestHTTPDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 200 << 10
		begun := make(chan bool)
		slow := HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if req.URL.Path == "/slow" {
				close(begun)
				time.Sleep(20 * time.Second)
				w.Write(seeded(size))
			}
		}))
		r := newStreamRig(t, 1, nil)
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
		ended := make(chan error)
		go func() { ended <- stop() }()
		time.Sleep(10 * time.Second)
		if open := r.host.Stats().Streams.Open; open != 1 {
			t.Errorf("%d streams while one request is in flight", open)
		}
		if _, err := remote.Stack.Dial(t.Context(), streaming.NewRemote(r.keys.Destination), 0, 80); !errors.Is(err, streaming.ErrRefused) {
			t.Errorf("a new stream: %v", err)
		}
		if err := <-ended; err != nil {
			t.Error(err)
		}
		r.host.settle(time.Minute)
		if body := <-got; body != string(seeded(size)) {
			t.Errorf("%d bytes of the response, want %d", len(body), size)
		}
	})
}

// Run ends a service and its Host, and the data that the service wrote arrives all the same.
func TestRunLetsResponsesArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := makeRig(t, 1, nil).withNet()
		defer r.stop()
		const size = 100 << 10
		ctx, cancel := context.WithCancel(t.Context())
		service := HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Write(seeded(size))
			cancel()
		}))
		done := make(chan error, 1)
		go func() { done <- Run(ctx, r.host, service) }()
		synctest.Wait()
		_, body := fetch(t, r.browser(r.net.NewRemote(0, false)), "/")
		if body != string(seeded(size)) {
			t.Errorf("%d bytes of the response, want %d", len(body), size)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestHTTPCutsOffWhatNeverEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 1, nil)
		defer r.stop()
		begun := make(chan bool)
		stop := r.serve(HTTP(80, http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
			close(begun)
			<-req.Context().Done()
		})))
		conn := r.dial(r.net.NewRemote(0, false), 80)
		io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		<-begun
		told := time.Now()
		if err := stop(); err == nil || time.Since(told) != defaultShutdownTimeout {
			t.Errorf("ended after %v: %v", time.Since(told), err)
		}
	})
}

func TestHTTPEndsSlowRequests(t *testing.T) {
	for name, test := range map[string]struct {
		request string
		after   time.Duration
	}{
		"header": {"GET / HTTP/1.1\r\nHost:", headerTimeout},
		"idle":   {"GET / HTTP/1.1\r\nHost: x\r\n\r\n", keepAlive},
		"body":   {"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf", bodyStallTimeout},
		"unread": {"POST /unread HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf", bodyStallTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newStreamRig(t, 1, nil)
				defer r.stop()
				stop := r.serve(HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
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
					t.Errorf("ended after %v, want %v", took, test.after)
				}
				conn.Close()
				if err := stop(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A long body without long pauses is read to its end, and the connection works afterwards.
func TestHTTPTakesLongBodies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 1, nil)
		defer r.stop()
		stop := r.serve(HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			body, err := io.ReadAll(req.Body)
			req.Body.Read(make([]byte, 1)) // as some do, to be sure
			time.Sleep(2 * bodyStallTimeout)
			fmt.Fprint(w, string(body), err, req.Context().Err())
		})))
		conn := r.dial(r.net.NewRemote(0, false), 80)
		io.WriteString(conn, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n")
		for _, b := range "hello" {
			time.Sleep(bodyStallTimeout - time.Second)
			io.WriteString(conn, string(b))
		}
		answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		if body, _ := io.ReadAll(answer.Body); string(body) != "hello<nil> <nil>" {
			t.Errorf("got %q", body)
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
		r := newStreamRig(t, 1, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		stop := r.serve(HTTP(80, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("oh no") })))
		remote := r.net.NewRemote(0, false)
		if answer, err := r.browser(remote).Get("http://x.i2p/"); err == nil {
			t.Errorf("answer %v to a panic", answer.Status)
		}
		if err := stop(); err != nil {
			t.Error(err)
		}
		r.stop()
		if s := log.String(); !strings.Contains(s, "oh no") || strings.Contains(s, ".b32.i2p") {
			t.Errorf("log: %s", s)
		}
	})
}

func TestHTTPFailsOnATakenPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 1, nil)
		defer r.stop()
		both := Services(HTTP(80, http.NotFoundHandler()), HTTP(80, http.NotFoundHandler()))
		if err := both.Serve(t.Context(), r.host); !errors.Is(err, streaming.ErrPortInUse) || !strings.Contains(err.Error(), "a port of its own") {
			t.Errorf("got %v", err)
		}
	})
}

// A client that has asked whether to send its body, or is sending it, gets the answer at once.
func TestHTTPAnswersBeforeTheBody(t *testing.T) {
	const atOnce = 200 * time.Millisecond
	const expects = "Expect: 100-continue\r\n"
	for name, test := range map[string]struct {
		path, header, body string
		status             int
		closes             bool
	}{
		"taken, if asked first":       {"/take", expects + "Content-Length: 5\r\n", "hello", 200, false},
		"refused, if asked first":     {"/refuse", expects + "Content-Length: 5\r\n", "", 405, true},
		"refused, if it would be big": {"/refuse", expects + "Content-Length: 10000000\r\n", "", 405, true},
		"refused while it comes":      {"/refuse", "Content-Length: 100000\r\n", "a part", 405, true},
		"refused, of any size":        {"/refuse", "Transfer-Encoding: chunked\r\n", "6\r\na part\r\n", 405, true},
		"refused, and all there":      {"/refuse", "Content-Length: 5\r\n", "hello", 405, false},
		"not of interest":             {"/ignore", "Content-Length: 5000\r\n", "a part", 200, true},
		"refused after a part":        {"/limit", "Content-Length: 100000\r\n", strings.Repeat("x", 2000), 413, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newStreamRig(t, 1, nil)
				defer r.stop()
				stop := r.serve(HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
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
					if answer, err := http.ReadResponse(in, nil); err != nil || answer.StatusCode != 100 {
						t.Fatalf("%v, %v, want 100 Continue", answer, err)
					}
				}
				io.WriteString(conn, test.body)
				answer, err := http.ReadResponse(in, nil)
				if err != nil {
					t.Fatal(err)
				}
				io.Copy(io.Discard, answer.Body)
				if took := time.Since(began); answer.StatusCode != test.status || answer.Close != test.closes || took > atOnce {
					t.Errorf("%s after %v, closes: %v", answer.Status, took, answer.Close)
				}
				if test.closes {
					io.Copy(io.Discard, in)
					if took := time.Since(began); took > 10*time.Second {
						t.Errorf("closed after %v", took)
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

// A connection is accepted, and then the service is told to end: a request that is still on
// its way is answered.
func TestHTTPAnswersAcceptedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 1, nil)
		defer r.stop()
		stop := r.serve(HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") })))
		conn := r.dial(r.net.NewRemote(0, false), 80)
		defer conn.Close()
		fmt.Fprint(conn, "GET / HTTP/1.1\r\n")
		synctest.Wait()
		time.Sleep(time.Second)
		ended := make(chan error, 1)
		go func() { ended <- stop() }()
		time.Sleep(time.Second)
		fmt.Fprint(conn, "Host: x\r\n\r\n")
		response, err := io.ReadAll(conn)
		if err != nil || !strings.HasSuffix(string(response), "hello") {
			t.Errorf("%q, %v", response, err)
		}
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
