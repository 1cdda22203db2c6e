package sam

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/eyedeekay/sam3"
	"github.com/eyedeekay/sam3/i2pkeys"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// listen serves s on a loopback port until the test ends.
func listen(t testing.TB, s *Server) (addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- s.Serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return ln.Addr().String()
}

func tcpDial(t testing.TB, addr string) net.Conn {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return nc
}

// TestRefusalArrives checks that the client receives the error message even if the server closes
// the TCP connection with unread input.
func TestRefusalArrives(t *testing.T) {
	addr := listen(t, newTestServer(t, newFakeRouter(t)))
	k := newLineClient(t, tcpDial(t, addr))
	k.send("STREAM CONNECT\n" + strings.Repeat("more to come\n", 100000))
	k.expect("HELLO REPLY RESULT=I2P_ERROR MESSAGE=*")
	k.expectClosed()
}

// TestSam3 checks that sam3, the common Go library, can look up names and generate keys. Its raw sessions need UDP,
// so they are refused. It appends PORT to the last option without a space, so that option is empty.
func TestSam3(t *testing.T) {
	h := newFakeRouter(t)
	s := newTestServer(t, h)
	addr := listen(t, s)
	library, err := sam3.NewSAM(addr)
	if err != nil {
		t.Fatal(err)
	}
	defer library.Close()
	if got, err := library.Lookup("peer.i2p"); err != nil || got.Base64() != h.peer.Base64() {
		t.Errorf("Lookup(peer.i2p) = %v, %v; want the peer", got, err)
	}
	if _, err := library.Lookup("x.i2p"); err == nil {
		t.Error("Lookup of an unknown name succeeded, want an error")
	}
	if keys, err := library.NewKeys(); err != nil || len(keys.String()) < 884 {
		t.Errorf("NewKeys returned %d characters, %v; want at least 884", len(keys.String()), err)
	}
	public := i2pkeys.I2PAddr(h.dest.Base64())
	_, err = library.NewRawSession("stock", i2pkeys.NewKeys(public, h.dest.Base64()), []string{"i2cp.leaseSetEncType=4", ""}, 0)
	if err == nil || !strings.Contains(err.Error(), "has no UDP") {
		t.Errorf("NewRawSession = %v, want the refusal of UDP", err)
	}
}

// TestToldWhileSending checks that a backend that never stops sending still receives the reason why
// its session ended.
func TestToldWhileSending(t *testing.T) {
	h := newFakeRouter(t)
	s := newTestServer(t, &discardRouter{fakeRouter: h, s: NewServer(ServerConfig{Router: h})})
	addr := listen(t, s)
	// On a busy machine, a ping can wait for seconds behind the packets.
	c, err := Dial(t.Context(), ClientConfig{Addr: addr, PingTimeout: testkit.HangLimit})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	p := Packet{Peer: h.peer, Data: make([]byte, 30000)}
	for n := 0; c.Err() == nil; n++ {
		c.Send(p)
		if n == 1000 {
			s.CloseSessions("the router died")
		}
	}
	if !strings.Contains(c.Err().Error(), "the router died") {
		t.Errorf("client error = %v, want it to contain \"the router died\"", c.Err())
	}
}

// A failingListener is a listener whose Accept fails a given number of times before it works.
type failingListener struct {
	net.Listener
	failures int
}

func (f *failingListener) Accept() (net.Conn, error) {
	f.failures--
	if f.failures >= 0 {
		return nil, errors.New("too many open files")
	}
	return f.Listener.Accept()
}

func TestServeRidesOutErrors(t *testing.T) {
	switches.SkipUnlessSlow(t)
	s := newTestServer(t, newFakeRouter(t))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error)
	go func() { served <- s.Serve(t.Context(), &failingListener{ln, 2}) }()
	attachLineClient(t, tcpDial(t, ln.Addr().String()), "a", "").nc.Close()
	s.Close()
	if err := <-served; err != nil {
		t.Error(err)
	}
	if err := s.Serve(t.Context(), &failingListener{ln, 100}); err != nil {
		t.Errorf("Serve after Close = %v, want nil", err)
	}
	ln, _ = net.Listen("tcp", "127.0.0.1:0")
	if err := newTestServer(t, newFakeRouter(t)).Serve(t.Context(), &failingListener{ln, 100}); err == nil {
		t.Error("Serve on a permanently failing listener returned nil, want an error")
	}
}
