package sam

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// connect attaches a client to s in memory.
func connect(t testing.TB, s *Server, cfg ClientConfig) *PacketClient {
	t.Helper()
	cfg.Dial = func(context.Context) (net.Conn, error) { return dial(s), nil }
	c, err := Dial(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newTestServer(t, h)
		packets, states := make(chan Packet, 1), make(chan string, 1)
		c := connect(t, s, ClientConfig{
			ID: "backend", SendStatus: true,
			OnPacket: func(p Packet) { p.Data = []byte(string(p.Data)); packets <- p },
			OnStatus: func(id uint32, err error) { states <- fmt.Sprint(id, errors.Is(err, ResultTimeout), err) },
		})
		if c.Destination() != h.dest {
			t.Error("Destination differs from the hosted one")
		}
		want := Packet{Peer: h.peer, FromPort: 1, ToPort: 2, Protocol: 6, ID: 77, Data: []byte("out\n")}
		if err := c.Send(want); err != nil {
			t.Fatal(err)
		}
		got := <-h.sent
		s.Status(got.ID, nil)
		got.ID = want.ID
		if !samePacket(got, want) || string(got.Data) != "out\n" {
			t.Errorf("host received %+v, want %+v", got, want)
		}
		if state := <-states; state != "77 false <nil>" {
			t.Errorf("status = %q, want success for ID 77", state)
		}
		c.Send(want)
		s.Status((<-h.sent).ID, ResultTimeout)
		if state := <-states; state != "77 true RAW STATUS: TIMEOUT: TIMEOUT" {
			t.Errorf("status = %q, want a timeout for ID 77", state)
		}
		in := Packet{FromPort: 3, ToPort: 4, Protocol: 17, Data: []byte("in")}
		if n := s.Deliver(in); n != 1 {
			t.Errorf("delivered to %d sessions, want 1", n)
		}
		if got := <-packets; !samePacket(got, in) || string(got.Data) != "in" {
			t.Errorf("client received %+v, want %+v", got, in)
		}
		for _, data := range [][]byte{nil, make([]byte, MaxPayload+1)} {
			if err := c.Send(Packet{Peer: h.peer, Data: data}); !errors.Is(err, ErrSize) {
				t.Errorf("Send of %d bytes = %v, want ErrSize", len(data), err)
			}
		}
	})
}

// TestClientLookup checks that concurrent lookups of the same name are sent once, and that all
// callers get the result.
func TestClientLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		h.gate = make(chan struct{})
		c := connect(t, newTestServer(t, h), ClientConfig{})
		type result struct {
			d   i2p.Destination
			err error
		}
		results := make(chan result, 2)
		for range 2 {
			go func() {
				d, err := c.Lookup(t.Context(), "peer.i2p")
				results <- result{d, err}
			}()
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Lookup(short, "peer.i2p"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Lookup with a short deadline = %v, want context.DeadlineExceeded", err)
		}
		h.gate <- struct{}{} // release a single lookup
		for range 2 {
			if r := <-results; r.err != nil || r.d != h.peer {
				t.Errorf("Lookup = %+v, want the peer", r)
			}
		}
		close(h.gate)
		for name, want := range map[string]error{"x.i2p": ResultKeyNotFound, "x": ResultInvalidKey, "a b": ResultInvalidKey, "": ResultInvalidKey} {
			if _, err := c.Lookup(t.Context(), name); !errors.Is(err, want) {
				t.Errorf("Lookup(%q) = %v, want %v", name, err, want)
			}
		}
		if d, err := c.Lookup(t.Context(), "ME"); err != nil || d != h.dest {
			t.Errorf("Lookup(ME) = %v, %v; want the hosted Destination", d, err)
		}
		c.Close()
		if _, err := c.Lookup(t.Context(), "peer.i2p"); !errors.Is(err, ErrClosed) {
			t.Errorf("Lookup after Close = %v, want ErrClosed", err)
		}
	})
}

func TestClientRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		s := newTestServer(t, h)
		cfg := ClientConfig{ID: "a", Dial: func(context.Context) (net.Conn, error) { return dial(s), nil }}
		connect(t, s, cfg)
		if _, err := Dial(t.Context(), cfg); !errors.Is(err, ResultDuplicatedID) {
			t.Errorf("Dial with an ID in use = %v, want ResultDuplicatedID", err)
		}
		cfg.ID, cfg.Destination = "", newDestination(t).Base64()
		if _, err := Dial(t.Context(), cfg); !errors.Is(err, ResultInvalidKey) {
			t.Errorf("Dial with another Destination = %v, want ResultInvalidKey", err)
		}
		h.down.Store(true)
		if _, err := Dial(t.Context(), cfg); !errors.Is(err, ResultI2PError) || !strings.Contains(err.Error(), "the router is down") {
			t.Errorf("Dial while the router is down = %v, want ResultI2PError with the reason", err)
		}
		cfg.Dial = func(context.Context) (net.Conn, error) { return nil, io.ErrUnexpectedEOF }
		if _, err := Dial(t.Context(), cfg); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("Dial with a failing dialer = %v, want the dialer's error", err)
		}
		clientConn, serverConn := net.Pipe() // a server that never replies
		defer serverConn.Close()
		cfg.Dial = func(context.Context) (net.Conn, error) { return clientConn, nil }
		if _, err := Dial(t.Context(), cfg); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Dial to a silent server = %v, want context.DeadlineExceeded", err)
		}
	})
}

// TestClientToldOfEnd checks that the client immediately reports why the server closed the session.
func TestClientToldOfEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, newFakeRouter(t))
		c := connect(t, s, ClientConfig{})
		if c.Err() != nil {
			t.Error(c.Err())
		}
		started := time.Now()
		s.CloseSessions("the router died")
		<-c.Done()
		if err := c.Err(); !errors.Is(err, ResultI2PError) || !strings.Contains(err.Error(), "the router died") || time.Since(started) > 0 {
			t.Errorf("Err = %v after %v, want ResultI2PError with the reason, immediately", err, time.Since(started))
		}
		synctest.Wait()
		if err := c.Send(Packet{Peer: c.dest, Data: []byte("x")}); !errors.Is(err, ErrClosed) {
			t.Errorf("Send after the session closed = %v, want ErrClosed", err)
		}
	})
}

// TestIdle checks that replies to PING keep an idle session alive.
func TestIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, newTestServer(t, newFakeRouter(t)), ClientConfig{})
		time.Sleep(time.Hour) // virtual time
		if c.Err() != nil {
			t.Error(c.Err())
		}
	})
}

// TestHangDetected checks that the client detects a server that hangs after the session has
// started. Detection must take between PingTimeout and PingTimeout + PingInterval, even when the
// client's writes block.
func TestHangDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clientConn, serverConn := net.Pipe()
		defer serverConn.Close()
		go func() {
			r := NewReader(serverConn)
			r.Line()
			io.WriteString(serverConn, "HELLO REPLY RESULT=OK VERSION=3.3\n")
			r.Line()
			io.WriteString(serverConn, "SESSION STATUS RESULT=OK DESTINATION="+newDestination(t).Base64()+"\n")
		}()
		c, err := Dial(t.Context(), ClientConfig{Dial: func(context.Context) (net.Conn, error) { return clientConn, nil }})
		if err != nil {
			t.Fatal(err)
		}
		started := time.Now()
		<-c.Done()
		if took := time.Since(started); !errors.Is(c.Err(), ErrHung) || took < 2*time.Second || took > 2100*time.Millisecond {
			t.Errorf("Err = %v after %v, want ErrHung after 2s to 2.1s", c.Err(), took)
		}
		c.Close()
	})
}

func TestClientFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		h.sent = make(chan Packet) // blocks, so that the server stops reading
		s := newTestServer(t, h)
		c := connect(t, s, ClientConfig{QueueLimit: 10000})
		p := Packet{Peer: h.peer, Data: make([]byte, 1000)}
		var err error
		sent := 0
		for ; err == nil; sent++ {
			err = c.Send(p)
		}
		if err != ErrFull || sent < 5 {
			t.Errorf("Send = %v after %d packets, want ErrFull after at least 5", err, sent)
		}
		go func() {
			for range h.sent {
			}
		}()
		c.Close()
		s.Close()
		close(h.sent)
	})
}

// A slowRouter simulates a busy machine.
type slowRouter struct{ *fakeRouter }

func (h slowRouter) Send(p Packet) error {
	time.Sleep(time.Millisecond)
	return h.fakeRouter.Send(p)
}

// TestClientCloseFlushes checks that the server has passed on all packets by the time Close
// returns.
func TestClientCloseFlushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeRouter(t)
		c := connect(t, newTestServer(t, slowRouter{h}), ClientConfig{})
		for range 50 {
			c.Send(Packet{Peer: h.peer, Data: []byte("x")})
		}
		c.Close()
		if len(h.sent) != 50 || !errors.Is(c.Err(), ErrClosed) {
			t.Errorf("%d packets arrived, Err = %v; want 50 and ErrClosed", len(h.sent), c.Err())
		}
	})
}

func FuzzClient(f *testing.F) {
	f.Add([]byte("RAW RECEIVED SIZE=2 FROM_PORT=1 TO_PORT=2 PROTOCOL=6\nxxRAW STATUS ID=1 RESULT=OK\nPING x\nNAMING REPLY RESULT=OK NAME=a VALUE=b\n"))
	f.Add([]byte("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"x\"\n"))
	public := newDestination(f).Base64()
	f.Fuzz(func(t *testing.T, input []byte) {
		c := clientOf(t, public, input)
		<-c.Done()
		c.Close()
	})
}

// TestClientBadServer checks that invalid lines from a server close the session with a matching
// error.
func TestClientBadServer(t *testing.T) {
	for name, test := range map[string]struct {
		input string
		want  error
	}{
		"no size":        {"RAW RECEIVED FROM_PORT=1\n", ErrSyntax},
		"size too large": {"RAW RECEIVED SIZE=70000\n", ErrSyntax},
		"bad port":       {"RAW RECEIVED SIZE=1 TO_PORT=x\nx", ErrSyntax},
		"truncated":      {"RAW RECEIVED SIZE=2\nx", io.ErrUnexpectedEOF},
		"bad ID":         {"RAW STATUS ID=x\n", ErrSyntax},
		"not SAM":        {"\xff\n", ErrSyntax},
		"long line":      {strings.Repeat("x", MaxLine) + "\n", ErrLineTooLong},
		"later version":  {"NEWS ITEM A=1\nSESSION STATUS RESULT=OK\nSESSION STATUS RESULT=TIMEOUT\n", ResultTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clientOf(t, newDestination(t).Base64(), []byte(test.input))
				<-c.Done()
				if !errors.Is(c.Err(), test.want) {
					t.Errorf("Err = %v, want %v", c.Err(), test.want)
				}
				c.Close()
			})
		})
	}
}

// clientOf attaches a client to a server that then sends input and closes.
func clientOf(t *testing.T, public string, input []byte) *PacketClient {
	t.Helper()
	clientConn, serverConn := net.Pipe()
	go func() {
		r := NewReader(serverConn)
		r.Line()
		io.WriteString(serverConn, "HELLO REPLY RESULT=OK VERSION=3.3\n")
		r.Line()
		io.WriteString(serverConn, "SESSION STATUS RESULT=OK DESTINATION="+public+"\n")
		go io.Copy(io.Discard, serverConn)
		serverConn.Write(input)
		serverConn.Close()
	}()
	c, err := Dial(t.Context(), ClientConfig{Dial: func(context.Context) (net.Conn, error) { return clientConn, nil }})
	if err != nil {
		t.Fatal(err)
	}
	return c
}
