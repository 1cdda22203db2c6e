package backend_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/h2c"
	"golang.org/x/net/http2/hpack"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/fault"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
	"github.com/onelease/onelease/test/testkit/panictest"
)

//lint:file-ignore SA1019 applications use package h2c

// An observedNode records a service's log and the statuses that it counts.
type observedNode struct {
	backend.Node
	log logtest.Buffer

	hasFailover, isUnhealthy atomic.Bool

	mu       sync.Mutex
	statuses []int
}

func (n *observedNode) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(&n.log, nil)) }

func (n *observedNode) HasFailover() bool { return n.hasFailover.Load() }
func (n *observedNode) Duty() backend.Duty {
	return backend.Duty{Chosen: true, Unhealthy: n.isUnhealthy.Load()}
}

func (n *observedNode) CountRequest(status int, _ time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.statuses = append(n.statuses, status)
}

// An http2Visitor speaks HTTP/2 frame by frame.
type http2Visitor struct {
	*http2.Framer
	t    *testing.T
	conn net.Conn
	node *observedNode
	stop func() error // stops the service
}

// withHTTP2 requests / from h as stream 1, once in each way to begin HTTP/2.
func withHTTP2(t *testing.T, h http.HandlerFunc, visit func(*testing.T, *http2Visitor)) {
	for _, start := range []string{"prior knowledge", "upgrade"} {
		t.Run(start, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil)
				defer r.stop()
				v := &http2Visitor{t: t, node: new(observedNode)}
				v.stop = sync.OnceValue(r.serve(backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
					v.node.Node = node
					server := new(http2.Server)
					testkit.Check(t, http2.ConfigureServer(new(http.Server), server)) // or it shares channels with other bubbles
					return backend.HTTP(80, http.MaxBytesHandler(h2c.NewHandler(h, server), 1<<20)).Serve(ctx, v.node)
				})))
				defer v.stop()

				v.conn = r.dial(r.net.NewRemote(0, false), 80)
				defer v.conn.Close()
				v.begin(start == "upgrade")
				visit(t, v)
			})
		})
	}
}

func (v *http2Visitor) begin(upgrades bool) {
	input := bufio.NewReader(v.conn)
	if upgrades {
		io.WriteString(v.conn, "GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: \r\n\r\n")
		response := testkit.Must(http.ReadResponse(input, nil))
		if response.StatusCode != http.StatusSwitchingProtocols || response.Header["Date"] != nil {
			v.t.Fatalf("upgrade = %s with %v, want 101 without a date", response.Status, response.Header)
		}
	}

	v.Framer = http2.NewFramer(v.conn, input)
	v.ReadMetaHeaders = hpack.NewDecoder(backend.InitialHPACK, nil)
	v.SetMaxReadFrameSize(backend.SafeFrameSize)
	io.WriteString(v.conn, http2.ClientPreface)
	v.WriteSettings()
	if !upgrades {
		v.get(1)
	}
}

func (v *http2Visitor) get(stream uint32) { v.request(stream, "/") }

func (v *http2Visitor) request(stream uint32, path string, header ...[2]string) {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, field := range append([][2]string{{":method", "GET"}, {":scheme", "http"}, {":authority", "x"}, {":path", path}}, header...) {
		encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1], Sensitive: true})
	}
	v.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true})
}

// want checks the headers and data that arrive until a response or the connection ends.
func (v *http2Visitor) want(want ...string) {
	v.t.Helper()
	var got []string
	for hasEnded := false; !hasEnded; {
		frame, err := v.ReadFrame()
		switch frame := frame.(type) {
		case nil:
			got = append(got, err.Error())
			hasEnded = true
		case *http2.MetaHeadersFrame:
			for _, field := range frame.Fields {
				got = append(got, field.Name+"="+field.Value)
			}
			hasEnded = frame.StreamEnded()
		case *http2.DataFrame:
			got = append(got, string(frame.Data()))
			hasEnded = frame.StreamEnded()
		case *http2.RSTStreamFrame:
			got = append(got, "reset")
			hasEnded = true
		case *http2.GoAwayFrame:
			got = append(got, fmt.Sprint("last stream ", frame.LastStreamID))
		case *http2.SettingsFrame:
			if !frame.IsAck() {
				v.WriteSettingsAck()
			}
		}
	}
	if !slices.Equal(got, want) {
		v.t.Fatalf("the visitor received %.60q, want %.60q", got, want)
	}
}

const anyStream = "last stream 2147483647"

func TestHTTP2RevealsNoClock(t *testing.T) {
	large := strings.Repeat("~", 3*backend.SafeFrameSize)
	withHTTP2(t, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusEarlyHints)
		w.Header().Set("Content-Type", "text/x")
		w.Header().Set("Large", large)
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		fmt.Fprint(w, backend.RemoteOf(r.Context()) != nil)
	}, func(t *testing.T, v *http2Visitor) {
		for _, next := range []uint32{3, 5, 0} { // later headers refer to earlier ones
			v.want(":status=200", "content-type=text/x", "large="+large, "content-length=4", "true", "grpc-status=0")
			if next != 0 {
				time.Sleep(backend.KeepAlive - 10*time.Second)
				v.get(next)
			}
		}
		v.want("last stream 5", "EOF") // once it is idle

		testkit.Check(t, v.stop())
		if want := []int{200, 200, 200}; !slices.Equal(v.node.statuses, want) {
			t.Errorf("counted statuses = %v, want %v", v.node.statuses, want)
		}
	})
}

func TestHTTP2StopClosesIdleConnections(t *testing.T) {
	withHTTP2(t, func(http.ResponseWriter, *http.Request) {}, func(t *testing.T, v *http2Visitor) {
		v.want(":status=200", "content-length=0")
		began := time.Now()
		if err := v.stop(); err != nil || time.Since(began) > time.Second {
			t.Errorf("stop = %v after %v, want nil immediately", err, time.Since(began))
		}
		v.want(anyStream, "last stream 1", "EOF")
	})
}

func TestHTTP2StopFinishesRequests(t *testing.T) {
	withHTTP2(t, func(_ http.ResponseWriter, r *http.Request) {
		<-backend.Draining(r.Context())
		time.Sleep(20 * time.Second)
	}, func(t *testing.T, v *http2Visitor) {
		time.Sleep(2 * backend.KeepAlive) // a connection with a request is not idle
		testkit.Check(t, v.stop())
		v.want(anyStream, ":status=200", "content-length=0")
		v.want("last stream 1", "EOF")
	})
}

// TestHTTP2LeavesAnUnhealthyBackend checks that a visitor is sent away only if another backend would serve it better.
func TestHTTP2LeavesAnUnhealthyBackend(t *testing.T) {
	for _, test := range []struct{ hasFailover, isUnhealthy bool }{{true, true}, {true, false}, {false, true}} {
		withHTTP2(t, func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second) }, func(t *testing.T, v *http2Visitor) {
			v.want(":status=200", "content-length=0")
			v.node.hasFailover.Store(test.hasFailover)
			v.node.isUnhealthy.Store(test.isUnhealthy)

			v.get(3)
			if test.hasFailover && test.isUnhealthy {
				v.want(anyStream, ":status=200", "content-length=0")
				v.want("last stream 3", "EOF")
			} else {
				v.want(":status=200", "content-length=0")
			}
		})
	}
}

func TestHTTP2PanicIsLogged(t *testing.T) {
	withHTTP2(t, func(http.ResponseWriter, *http.Request) { panic(panictest.OnPurpose) }, func(t *testing.T, v *http2Visitor) {
		v.want("reset")
		synctest.Wait()
		if log := v.node.log.String(); !strings.Contains(log, fault.HandlerMessage) || strings.Contains(log, ".b32.i2p") {
			t.Errorf("log = %s, want the panic without the visitor's address", log)
		}
	})
}

func TestHTTP2PassesTheFilters(t *testing.T) {
	withHTTP2(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/" {
			return
		}
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("Expires", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat))
		w.Header().Set(http.TrailerPrefix+"X-Served-By", "alice")
		w.Header()["Content-Type"] = nil
		fmt.Fprint(w, r.Header)
	}, func(t *testing.T, v *http2Visitor) {
		v.want(":status=200", "content-length=0")

		v.request(3, "/debug/vars")
		v.want("reset")

		v.request(5, "/page", [2]string{"x-forwarded-for", "127.0.0.1"}, [2]string{"if-none-match", `"guess"`}, [2]string{"a", "b"})
		const header = `map[A:[b] If-None-Match:["foreign"]]`
		v.want(":status=200", fmt.Sprint("content-length=", len(header)), "cache-control=max-age=3600", header)
	})
}
