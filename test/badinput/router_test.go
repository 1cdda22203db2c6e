package badinput

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/switches"
)

// fakeSession is the ID of the session that a fakeRouter creates.
const fakeSession = 7

// A fakeRouter sends a configured reply to each I2CP client, optionally after creating a session.
type fakeRouter struct {
	mu         sync.Mutex
	session    bool
	reply      []byte
	closeAfter bool // close the connection after the reply
	served     int  // number of clients that were sent the reply
	conns      []net.Conn
}

// setReply configures the reply for subsequent clients.
func (r *fakeRouter) setReply(session bool, reply []byte, closeAfter bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.session, r.reply, r.closeAfter, r.served = session, reply, closeAfter, 0
}

// closeConns closes all open connections.
func (r *fakeRouter) closeConns() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, conn := range r.conns {
		conn.Close()
	}
	r.conns = nil
}

func (r *fakeRouter) hasServed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.served > 0
}

// dial returns a new connection to the router.
func (r *fakeRouter) dial(context.Context) (net.Conn, error) {
	client, server := memconn.Pair("fake router")
	r.mu.Lock()
	defer r.mu.Unlock()
	session, reply, closeAfter := r.session, r.reply, r.closeAfter
	r.served++
	r.conns = append(r.conns, server)
	go func() {
		defer server.Close()
		if session && !makeSession(server) {
			return
		}
		server.Write(reply)
		if !closeAfter {
			io.Copy(io.Discard, server)
		}
	}()
	return client, nil
}

// makeSession performs the router's side of the handshake and reports whether it created a session.
func makeSession(conn net.Conn) bool {
	frames := i2cp.NewFrameReader(conn)
	if frames.ReadProtocolByte() != nil {
		return false
	}
	for {
		kind, _, err := frames.Next()
		var answer []byte
		switch {
		case err != nil:
			return false
		case kind == i2cp.TypeGetDate:
			answer, _ = i2cp.SetDate{Date: time.Now(), Version: "0.9.66"}.AppendFrame(nil)
		case kind == i2cp.TypeCreateSession:
			answer, _ = i2cp.SessionStatus{Session: fakeSession, State: i2cp.SessionCreated}.AppendFrame(nil)
		}
		if _, err := conn.Write(answer); err != nil {
			return false
		}
		if kind == i2cp.TypeCreateSession {
			return true
		}
	}
}

// frame returns a frame whose header declares size, regardless of the length of body.
func frame(kind i2cp.MessageType, size uint32, body []byte) []byte {
	b := []byte{byte(size >> 24), byte(size >> 16), byte(size >> 8), byte(size), byte(kind)}
	return append(b, body...)
}

// message returns a complete MessagePayload frame that carries payload.
func message(payload []byte) []byte {
	b, _ := i2cp.MessagePayload{Session: fakeSession, ID: 1, Payload: payload}.AppendFrame(nil)
	return b
}

// gzipBomb returns 30 KB of gzip data that expands to 30 MB.
func gzipBomb() []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(make([]byte, 30<<20))
	w.Close()
	return b.Bytes()
}

// TestBadRouter attaches an extra frontend whose router violates I2CP. It checks that the frontend
// reports the problem and recovers as soon as the router behaves correctly.
func TestBadRouter(t *testing.T) {
	switches.SkipUnlessLong(t)
	noise := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(noise)
	whileServing(t, func(v *target) {
		router := &fakeRouter{}
		router.setReply(false, nil, true)
		f, stop := v.startFrontend(router)
		defer stop()
		for _, test := range []struct {
			name       string
			session    bool
			reply      []byte
			closeAfter bool
			want       string // substring of RouterError; empty if the session stays up
		}{
			{"closes immediately", false, nil, true, "router closed the connection"},
			{"sends nothing", false, nil, false, "does not answer"},
			{"noise", false, noise, false, "too big"},
			{"HTTP", false, []byte("HTTP/1.1 400 Bad Request\r\n\r\n"), true, "an HTTP server answers"},
			{"a frame of 4 GB", false, frame(i2cp.TypeSetDate, 1<<32-1, nil), false, "body of 4294967295 bytes"},
			{"a frame cut short", false, frame(i2cp.TypeSetDate, 100, []byte("short")), true, "router closed the connection"},
			{"a date of 2 bytes", false, frame(i2cp.TypeSetDate, 2, []byte("xx")), false, "not I2CP"},
			{"a frame over the limit", true, frame(i2cp.TypeMessagePayload, 65536, make([]byte, 65536)), false, "body of 65536 bytes"},
			{"noise in a session", true, noise, false, "too big"},
			{"a message cut short", true, frame(i2cp.TypeMessagePayload, 60000, make([]byte, 1000)), true, "router closed the connection"},
			{"a reason of 255 bytes", true, disconnectFrame(strings.Repeat("x", 255)), true, "xxx"},
			{"garbage of every type", true, allTypes(noise), false, ""},
			{"empty frames", true, bytes.Repeat(frame(i2cp.TypeMessagePayload, 0, nil), 1000), false, ""},
			{"messages of garbage", true, bytes.Repeat(message(noise[:60000]), 100), false, ""},
			{"gzip bombs", true, bytes.Repeat(message(gzipBomb()), 20), false, ""},
			{"a tunnel list cut short", true, frame(i2cp.TypeRequestVariableLeaseSet, 3, []byte{0, fakeSession, 16}), false, ""},
			{"tunnels of another session", true, tunnelList(fakeSession+1, 3), false, ""},
		} {
			router.setReply(test.session, test.reply, test.closeAfter)
			router.closeConns()
			v.until(test.name, router.hasServed)
			time.Sleep(11 * time.Second) // a router has 10 s to answer
			s := f.Status()
			if s.RouterUp != (test.want == "") || !strings.Contains(s.RouterError, test.want) || len(s.RouterError) > 600 || len(s.Pool) > 0 {
				t.Errorf("%s: status = %+v, want an empty pool and a short RouterError containing %q", test.name, s, test.want)
			}
		}
	})
}

// startFrontend starts a serving frontend connected to router.
func (v *target) startFrontend(router *fakeRouter) (f *frontend.Frontend, stop func()) {
	v.t.Helper()
	f, err := frontend.New(frontend.Config{
		Name:    "fake",
		Member:  true,
		Router:  frontend.RouterConfig{Dial: router.dial},
		Control: frontend.ControlConfig{Balancers: []string{"balancer"}, Dial: v.dialBalancer},
		Logger:  v.logger(),
	})
	if err != nil {
		v.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := f.Run(ctx); err != nil {
			v.t.Errorf("Run: %v", err)
		}
	})
	return f, func() { cancel(); running.Wait() }
}

func disconnectFrame(text string) []byte {
	b, _ := i2cp.Disconnect{Reason: text}.AppendFrame(nil)
	return b
}

// allTypes returns one frame of each type, each with a random body. It omits the types that close a
// session.
func allTypes(noise []byte) []byte {
	var b []byte
	for kind := range 256 {
		if k := i2cp.MessageType(kind); k != i2cp.TypeDisconnect && k != i2cp.TypeSessionStatus {
			b = append(b, frame(k, 300, noise[kind*300:][:300])...)
		}
	}
	return b
}

func tunnelList(session uint16, count int) []byte {
	m := i2cp.RequestVariableLeaseSet{Session: session}
	for i := range count {
		m.Leases = append(m.Leases, i2p.Lease{Gateway: i2p.Hash{9}, Tunnel: uint32(i), End: time.Date(2000, 1, 1, 0, 10, 0, 0, time.UTC)})
	}
	b, _ := m.AppendFrame(nil)
	return b
}
