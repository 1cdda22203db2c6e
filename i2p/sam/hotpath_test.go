package sam

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	datagrams "github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/coalesce"
)

// An endlessConn is a connection whose reads return the same frame repeatedly and whose writes are
// discarded.
type endlessConn struct {
	net.Conn
	frame  []byte
	offset int
}

func (e *endlessConn) Read(b []byte) (int, error) {
	n := copy(b, e.frame[e.offset:])
	e.offset = (e.offset + n) % len(e.frame)
	return n, nil
}

func (e *endlessConn) Write(b []byte) (int, error)      { return len(b), nil }
func (e *endlessConn) Close() error                     { return nil }
func (e *endlessConn) SetReadDeadline(time.Time) error  { return nil }
func (e *endlessConn) SetWriteDeadline(time.Time) error { return nil }

// A discardRouter is a Router that discards every packet and reports it as sent.
type discardRouter struct {
	*fakeRouter
	s *Server
}

func (h *discardRouter) Send(p Packet) error {
	h.s.Status(p.ID, nil)
	return nil
}

// hotConn returns a connection of s that has a session but no reader goroutine.
func hotConn(t testing.TB, s *Server, frame []byte) *conn {
	t.Helper()
	c := newConn(s, &endlessConn{frame: frame})
	c.ctx, c.cancel = context.WithCancel(t.Context())
	for _, line := range []string{"HELLO VERSION", "SESSION CREATE STYLE=RAW ID=a DESTINATION=TRANSIENT LISTEN_PROTOCOL=0 SEND_STATUS=true"} {
		if err := c.HandleLine([]byte(line), c); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { c.shutdown(false) })
	return c
}

func (c *conn) step() error {
	line, err := c.Reader.Line()
	if err != nil {
		return err
	}
	return c.HandleLine(line, c)
}

func hotServer(t testing.TB) (*Server, *conn) {
	h := &discardRouter{fakeRouter: newFakeRouter(t)}
	s := newTestServer(t, h)
	h.s = s
	p := Packet{Peer: h.peer, FromPort: 1, ToPort: 2, Protocol: 6, ID: 7, Data: make([]byte, 1400)}
	return s, hotConn(t, s, []byte(rawSend(p)))
}

// hotClient returns a client that reads an endless stream of packets.
func hotClient(t testing.TB) *PacketClient {
	p := Packet{FromPort: 1, ToPort: 2, Protocol: 6, Data: make([]byte, 1400)}
	c := &PacketClient{cfg: ClientConfig{}.withDefaults(), nc: &endlessConn{frame: AppendRawReceived(nil, p, true)}, start: time.Now()}
	c.r = NewReader(clientReader{c})
	c.w = coalesce.New(io.Discard, c.cfg.QueueLimit)
	t.Cleanup(func() { c.w.Close() })
	return c
}

func (c *PacketClient) step(cmd *Command) error {
	line, err := c.r.Line()
	if err == nil {
		err = cmd.Parse(line)
	}
	if err == nil {
		err = c.handle(cmd)
	}
	return err
}

func TestPacketPathAllocatesNothing(t *testing.T) {
	s, conn := hotServer(t)
	client := hotClient(t)
	in := Packet{FromPort: 1, ToPort: 2, Protocol: 6, Data: make([]byte, 1400)}
	out := in
	out.Peer, out.ID = newDestination(t), 9
	var cmd Command
	for name, step := range map[string]func() error{
		"server reads RAW SEND, writes RAW STATUS": conn.step,
		"server delivers":                          func() error { s.Deliver(in); return nil },
		"client sends":                             func() error { return client.Send(out) },
		"client receives":                          func() error { return client.step(&cmd) },
	} {
		var err error
		run := func() { err = step() }
		for range 5000 {
			run() // grow the buffers first
		}
		if n := testing.AllocsPerRun(2000, run); n != 0 || (err != nil && err != ErrFull) {
			t.Errorf("%s: %v allocations, error %v; want 0 allocations and nil or ErrFull", name, n, err)
		}
	}
}

func BenchmarkServerRawSend(b *testing.B) {
	_, c := hotServer(b)
	b.SetBytes(1400)
	b.ReportAllocs()
	for b.Loop() {
		if err := c.step(); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkServerDeliver(b *testing.B) {
	s, _ := hotServer(b)
	p := Packet{Protocol: 6, Data: make([]byte, 1400)}
	b.SetBytes(1400)
	b.ReportAllocs()
	for b.Loop() {
		s.Deliver(p)
	}
}

func BenchmarkClientReceive(b *testing.B) {
	c := hotClient(b)
	var cmd Command
	b.SetBytes(1400)
	b.ReportAllocs()
	for b.Loop() {
		if err := c.step(&cmd); err != nil {
			b.Fatal(err)
		}
	}
}

// An echoRouter delivers every packet that it is asked to send straight back to the server.
type echoRouter struct {
	dest i2p.Destination
	s    *Server
}

func (h *echoRouter) Destination() (i2p.Destination, bool) { return h.dest, true }
func (h *echoRouter) Send(p Packet) error                  { h.s.Deliver(p); return nil }
func (h *echoRouter) Lookup(context.Context, string) (i2p.Destination, error) {
	return h.dest, nil
}

// BenchmarkEcho sends 1,400-byte packets from the client to the server and back, with a window of
// 64 packets. The "bare" variant does the same over the plain connection, without SAM.
func BenchmarkEcho(b *testing.B) {
	tcp := func(b *testing.B) (net.Conn, net.Conn) {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		defer ln.Close()
		clientConn := tcpDial(b, ln.Addr().String())
		serverConn, err := ln.Accept()
		if err != nil {
			b.Fatal(err)
		}
		return clientConn, serverConn
	}
	pipe := func(*testing.B) (net.Conn, net.Conn) { return net.Pipe() }
	for name, link := range map[string]func(*testing.B) (net.Conn, net.Conn){"tcp": tcp, "pipe": pipe} {
		b.Run(name+"/sam", func(b *testing.B) { benchmarkSAM(b, link) })
		b.Run(name+"/bare", func(b *testing.B) { benchmarkBare(b, link) })
	}
}

const window = 64

func benchmarkSAM(b *testing.B, link func(*testing.B) (net.Conn, net.Conn)) {
	h := &echoRouter{dest: newDestination(b)}
	h.s = newTestServer(b, h)
	credits := make(chan struct{}, window)
	clientConn, serverConn := link(b)
	go h.s.ServeConn(serverConn)
	c, err := Dial(b.Context(), ClientConfig{
		Dial:     func(context.Context) (net.Conn, error) { return clientConn, nil },
		OnPacket: func(Packet) { credits <- struct{}{} },
	})
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	p := Packet{Peer: h.dest, Protocol: 6, Data: make([]byte, 1400)}
	b.SetBytes(1400)
	b.ReportAllocs()
	for range window {
		credits <- struct{}{}
	}
	for b.Loop() {
		<-credits
		if err := c.Send(p); err != nil {
			b.Fatal(err)
		}
	}
}

func benchmarkBare(b *testing.B, link func(*testing.B) (net.Conn, net.Conn)) {
	clientConn, serverConn := link(b)
	go io.Copy(struct{ io.Writer }{serverConn}, struct{ io.Reader }{serverConn})
	credits := make(chan struct{}, window)
	packet := bytes.Repeat([]byte{'x'}, 1400)
	go func() {
		r, in := bufio.NewReaderSize(clientConn, 1<<16), make([]byte, len(packet))
		for {
			if _, err := io.ReadFull(r, in); err != nil {
				return
			}
			credits <- struct{}{}
		}
	}()
	b.SetBytes(1400)
	for range window {
		credits <- struct{}{}
	}
	w := coalesce.New(clientConn, 4<<20)
	for b.Loop() {
		<-credits
		w.Append(func(b []byte) []byte { return append(b, packet...) })
	}
	w.Close()
	clientConn.Close()
	serverConn.Close()
}

func TestNamedDeliverAllocatesNothing(t *testing.T) {
	for _, backends := range []int{1, 2} {
		s, kinds := hotNamed(t, backends)
		for kind, p := range kinds {
			run := func() { s.Deliver(p) }
			for range 5000 {
				run()
			}
			if n := testing.AllocsPerRun(2000, run); n != 0 {
				t.Errorf("delivering a %s packet to one of %d backends: %v allocations, want 0", kind, backends, n)
			}
		}
	}
}

// hotNamed returns a server with the given number of named backends, or with one unnamed session if
// backends is 0, and a sample packet of each kind. The server's connections discard all packets.
func hotNamed(t testing.TB, backends int) (*Server, map[string]Packet) {
	t.Helper()
	s := newNamedServer(t, newFakeRouter(t))
	names := []string{"ID=plain LISTEN_PROTOCOL=0"}
	if backends > 0 {
		names = nil
	}
	for i := range backends {
		names = append(names, fmt.Sprintf("ID=%d LISTEN_PROTOCOL=0 BACKEND=web-%d", i, i))
	}
	for _, name := range names {
		c := newConn(s, &endlessConn{frame: []byte("PONG\n")})
		c.ctx, c.cancel = t.Context(), func() {}
		for _, line := range []string{"HELLO VERSION", "SESSION CREATE STYLE=RAW DESTINATION=TRANSIENT " + name} {
			if err := c.HandleLine([]byte(line), c); err != nil {
				t.Fatal(err)
			}
		}
		t.Cleanup(func() { c.shutdown(false) })
	}
	datagram3, _ := datagrams.AppendDatagram3(nil, i2p.Hash{1}, nil, make([]byte, 1400))
	stream := streaming.Packet{SendID: s.ids.Load().Join(affinity.Tag("web-0"), 5), ReceiveID: 6, Seq: 1, Payload: make([]byte, 1378)}
	datagram1 := newCaller(t).datagram(t)
	datagram1.Data = append(datagram1.Data, make([]byte, 950)...)
	return s, map[string]Packet{
		"stream":    {Protocol: ProtocolStreaming, Data: stream.AppendTo(nil)},
		"datagram":  datagram1,
		"datagram3": {Protocol: datagrams.Protocol3, Data: datagram3},
		"raw":       {Protocol: ProtocolRaw, Data: make([]byte, 1400)},
	}
}

// BenchmarkDeliver measures the frontend's work for a packet from the router, with one unnamed
// session, with one backend and with two backends.
func BenchmarkDeliver(b *testing.B) {
	for _, kind := range []string{"stream", "datagram", "datagram3", "raw"} {
		for i, name := range []string{"plain", "one", "two"} {
			b.Run(kind+"/"+name, func(b *testing.B) {
				s, kinds := hotNamed(b, i)
				b.ReportAllocs()
				for b.Loop() {
					s.Deliver(kinds[kind])
				}
			})
		}
	}
}

// FuzzBackendLines checks that the server survives any input from a backend and from the router,
// and that backend weights stay in range.
func FuzzBackendLines(f *testing.F) {
	f.Add("SESSION WEIGHT VALUE=0", []byte("x"))
	f.Add("SESSION HEARD DESTINATION="+i2p.Hash{}.Base32(), []byte{})
	f.Add("SESSION BEGAN ID=1 DESTINATION="+i2p.Hash{}.Base32(), data(0, 1).Data)
	f.Fuzz(func(t *testing.T, line string, packet []byte) {
		if strings.ContainsAny(line, "\r\n") || !strings.HasPrefix(line, "SESSION ") || strings.HasPrefix(line, "SESSION CREATE") {
			t.Skip()
		}
		s := newNamedServer(t, newFakeRouter(t))
		for _, name := range []string{"a", "b"} {
			c := newConn(s, &endlessConn{frame: []byte("PONG\n")})
			c.ctx, c.cancel = t.Context(), func() {}
			c.HandleLine([]byte("HELLO VERSION"), c)
			c.HandleLine([]byte("SESSION CREATE STYLE=RAW DESTINATION=TRANSIENT LISTEN_PROTOCOL=0 ID="+name+" BACKEND="+name), c)
			c.HandleLine([]byte(line), c) // an error may close the connection
			defer c.shutdown(false)
		}
		s.Deliver(Packet{Protocol: ProtocolStreaming, Data: packet})
		s.Deliver(Packet{Protocol: datagrams.Protocol2, Data: packet})
		for _, info := range s.Sessions() {
			if w := info.Backend.Weight; w < 0 || w > affinity.MaxWeight {
				t.Errorf("weight = %d, want 0 to %d", w, affinity.MaxWeight)
			}
		}
	})
}

// hotExchange returns a function that sends a datagram from each of two backends, and delivers the
// replies. One of them is not the backend to which the peer is assigned.
func hotExchange(t testing.TB) func() {
	s, _ := hotNamed(t, 2)
	s.cfg.Router = discardingRouter{s.cfg.Router}
	peer := newCaller(t)
	reply := peer.datagram(t)
	return func() {
		for i, ss := range s.live.Load().backends {
			reply.ToPort = uint16(i)
			ss.sendNow(Packet{Peer: peer.Destination, Protocol: ProtocolDatagram, FromPort: reply.ToPort, Data: reply.Data})
			s.Deliver(reply)
		}
	}
}

type discardingRouter struct{ Router }

func (discardingRouter) Send(Packet) error { return nil }

func TestExchangeAllocatesNothing(t *testing.T) {
	run := hotExchange(t)
	for range 5000 {
		run()
	}
	if n := testing.AllocsPerRun(2000, run); n != 0 {
		t.Errorf("allocations of two exchanges = %v, want 0", n)
	}
}

// BenchmarkExchange measures the frontend's work for two datagrams and their replies.
func BenchmarkExchange(b *testing.B) {
	run := hotExchange(b)
	b.ReportAllocs()
	for b.Loop() {
		run()
	}
}
