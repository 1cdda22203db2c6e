package backend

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

	"github.com/onelease/onelease/internal/lib/fault"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/internal/testkit/logtest"
	"github.com/onelease/onelease/internal/testkit/panictest"
)

//lint:file-ignore SA1019 applications use package h2c

// An observedNode records a service's log and the statuses that it counts.
type observedNode struct {
	Node
	log logtest.Buffer

	hasFailover, isUnhealthy atomic.Bool

	mu       sync.Mutex
	statuses []int
}

func (n *observedNode) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(&n.log, nil)) }

func (n *observedNode) HasFailover() bool { return n.hasFailover.Load() }
func (n *observedNode) Duty() Duty        { return Duty{Chosen: true, Unhealthy: n.isUnhealthy.Load()} }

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
				r := newStreamRig(t, 1, nil)
				defer r.stop()
				v := &http2Visitor{t: t, node: new(observedNode)}
				v.stop = sync.OnceValue(r.serve(ServiceFunc(func(ctx context.Context, node Node) error {
					v.node.Node = node
					return HTTP(80, http.MaxBytesHandler(h2c.NewHandler(h, new(http2.Server)), 1<<20)).Serve(ctx, v.node)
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
	v.ReadMetaHeaders = hpack.NewDecoder(initialHPACK, nil)
	v.SetMaxReadFrameSize(safeFrameSize)
	io.WriteString(v.conn, http2.ClientPreface)
	v.WriteSettings()
	if !upgrades {
		v.get(1)
	}
}

func (v *http2Visitor) get(stream uint32) {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, field := range [][2]string{{":method", "GET"}, {":scheme", "http"}, {":authority", "x"}, {":path", "/"}} {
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
	large := strings.Repeat("~", 3*safeFrameSize)
	withHTTP2(t, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusEarlyHints)
		w.Header().Set("Content-Type", "text/x")
		w.Header().Set("Large", large)
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		fmt.Fprint(w, RemoteOf(r.Context()) != nil)
	}, func(t *testing.T, v *http2Visitor) {
		for _, next := range []uint32{3, 5, 0} { // later headers refer to earlier ones
			v.want(":status=200", "content-type=text/x", "large="+large, "content-length=4", "true", "grpc-status=0")
			if next != 0 {
				time.Sleep(keepAlive - 10*time.Second)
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
		<-Draining(r.Context())
		time.Sleep(20 * time.Second)
	}, func(t *testing.T, v *http2Visitor) {
		time.Sleep(2 * keepAlive) // a connection with a request is not idle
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

func TestFrameScannerTakesAnyPieces(t *testing.T) {
	input := bytes.NewBufferString("SM\r\n\r\n")
	framer := http2.NewFramer(input, nil)
	framer.WriteData(1, false, make([]byte, 20))
	framer.WriteData(3, true, nil)
	framer.WriteRSTStream(5, http2.ErrCodeCancel)

	for size := 1; size <= input.Len(); size++ {
		var streams []uint32
		scanner := frameScanner{skip: 6}
		for piece := range slices.Chunk(input.Bytes(), size) {
			scanner.scan(piece, func(h http2.FrameHeader) { streams = append(streams, h.StreamID) })
		}
		if want := []uint32{1, 3, 5}; !slices.Equal(streams, want) {
			t.Errorf("streams in pieces of %d bytes = %v, want %v", size, streams, want)
		}
	}
}
