package sam

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/eyedeekay/sam3"
	"github.com/eyedeekay/sam3/i2pkeys"

	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/switches"
)

// listen serves s on loopback TCP and UDP ports until the test ends.
func listen(t testing.TB, s *Server) (tcp string, udpPort int) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	if err := s.StartUDP(udp); err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return ln.Addr().String(), udp.LocalAddr().(*net.UDPAddr).Port
}

func TestUDP(t *testing.T) {
	h := newFakeHost(t)
	s := newTestServer(t, h)
	addr, port := listen(t, s)
	clientUDP, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer clientUDP.Close()
	k := newLineClient(t, tcpDial(t, addr))
	k.send("HELLO VERSION\n")
	k.expect("HELLO*")
	k.send("SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT HOST=192.0.2.1 PORT=9\n")
	k.expect("SESSION STATUS RESULT=I2P_ERROR MESSAGE=\"HOST=192.0.2.1 is not 127.0.0.1*")
	clientPort := strconv.Itoa(clientUDP.LocalAddr().(*net.UDPAddr).Port)
	k.send("SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT LISTEN_PROTOCOL=0 TO_PORT=5 HEADER=true PORT=" + clientPort + "\n")
	k.expect("SESSION STATUS RESULT=OK*")

	if n := s.Deliver(Packet{FromPort: 1, ToPort: 2, Protocol: 6, Data: []byte("in")}); n != 1 {
		t.Errorf("Deliver reached %d sessions, want 1", n)
	}
	b := make([]byte, 1000)
	clientUDP.SetReadDeadline(time.Now().Add(testkit.HangLimit))
	n, _, err := clientUDP.ReadFromUDP(b)
	if want := "FROM_PORT=1 TO_PORT=2 PROTOCOL=6\nin"; err != nil || string(b[:n]) != want {
		t.Errorf("received datagram %q, %v; want %q", b[:n], err, want)
	}

	bad := []string{"", "x", "3.0 a\n", "3.0 a " + h.peer.Base64() + "\n", "2.0 a " + h.peer.Base64() + "\nx", "3.0 b " + h.peer.Base64() + "\nx",
		"3.3 a " + h.peer.Base64() + " TO_PORT=x\nx", "3.3 a " + strings.Repeat("A", 300) + "\nx"}
	valid := []string{"3.0 a " + h.peer.Base64() + "\nout", "3.3 a " + h.peer.Base32() + " TO_PORT=9 PROTOCOL=6 SEND_LEASESET=false\r\nout"}
	for _, datagram := range append(bad, valid...) {
		if _, err := clientUDP.WriteTo([]byte(datagram), &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []Packet{{Peer: h.peer, ToPort: 5, Protocol: 18}, {Peer: h.peer, ToPort: 9, Protocol: 6}} {
		if got := <-h.sent; !samePacket(got, want) || string(got.Data) != "out" {
			t.Errorf("sent packet = %+v, want %+v with data \"out\"", got, want)
		}
	}
	if got := s.Stats().BadDatagrams; got != uint64(len(bad)) {
		t.Errorf("BadDatagrams = %d, want %d", got, len(bad))
	}
}

func TestUDPRefusals(t *testing.T) {
	s := newTestServer(t, newFakeHost(t))
	wildcard, err := net.ListenUDP("udp", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer wildcard.Close()
	if err := s.StartUDP(wildcard); err == nil || !strings.Contains(err.Error(), "not a loopback address") {
		t.Errorf("StartUDP on a wildcard address = %v, want a \"not a loopback address\" error", err)
	}
	listen(t, s)
	second, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	if err := s.StartUDP(second); err == nil || !strings.Contains(err.Error(), "has a UDP socket already") {
		t.Errorf("second StartUDP = %v, want a \"has a UDP socket already\" error", err)
	}
	s.Close()
	if err := s.StartUDP(second); !errors.Is(err, ErrClosed) {
		t.Errorf("StartUDP after Close = %v, want ErrClosed", err)
	}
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
	addr, _ := listen(t, newTestServer(t, newFakeHost(t)))
	k := newLineClient(t, tcpDial(t, addr))
	k.send("STREAM CONNECT\n" + strings.Repeat("more to come\n", 100000))
	k.expect("HELLO REPLY RESULT=I2P_ERROR MESSAGE=*")
	k.expectClosed()
}

// TestSam3 uses sam3, the common Go library, as a backend. The library expects the reply to contain
// the DESTINATION that it sent, so its keys are the hosted public Destination in base64. It appends
// PORT to the last option without a space, so the last option must be empty. The options must also
// include i2cp.leaseSetEncType, which the library would otherwise append itself.
func TestSam3(t *testing.T) {
	h := newFakeHost(t)
	s := newTestServer(t, h)
	addr, port := listen(t, s)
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
	session, err := library.NewRawSession("stock", i2pkeys.NewKeys(public, h.dest.Base64()), []string{"i2cp.leaseSetEncType=4", ""}, port)
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	// Later versions of the library send the b32 address. The first send looks it up, and the second
	// uses the cache.
	for _, to := range []string{h.peer.Base64(), h.peer.Base32(), h.peer.Base32()} {
		if _, err := session.WriteTo([]byte("out"), i2pkeys.I2PAddr(to)); err != nil {
			t.Fatal(err)
		}
		if got := <-h.sent; got.Peer != h.peer || string(got.Data) != "out" {
			t.Errorf("sent packet = %+v, want data \"out\" to the peer", got)
		}
	}
	if n := s.Deliver(Packet{Protocol: ProtocolRaw, Data: []byte("in")}); n != 1 {
		t.Fatalf("Deliver reached %d sessions, want 1", n)
	}
	b := make([]byte, 100)
	session.SetReadDeadline(time.Now().Add(testkit.HangLimit))
	if n, err := session.Read(b); err != nil || string(b[:n]) != "in" {
		t.Errorf("Read = %q, %v; want \"in\"", b[:n], err)
	}
}

// TestToldWhileSending checks that a backend that never stops sending still receives the reason why
// its session ended.
func TestToldWhileSending(t *testing.T) {
	h := newFakeHost(t)
	s := newTestServer(t, &discardHost{fakeHost: h, s: NewServer(ServerConfig{Host: h})})
	addr, _ := listen(t, s)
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
	s := newTestServer(t, newFakeHost(t))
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
	if err := newTestServer(t, newFakeHost(t)).Serve(t.Context(), &failingListener{ln, 100}); err == nil {
		t.Error("Serve on a permanently failing listener returned nil, want an error")
	}
}
