package host

import (
	"context"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
)

// startHost runs a Host with one frontend, outside synctest. Sent packets are dropped.
func startHost(t testing.TB) (*Host, *backendtest.Frontend) {
	t.Helper()
	keys := testkit.Keys(t)
	f := backendtest.NewFrontend(keys.Destination)
	f.OnSend(func(sam.Packet) {})
	host, err := NewHost(Config{
		Frontends: []Frontend{{Name: "f", Dial: f.Dial}},
		Signer:    keys,
		Logger:    slog.New(slog.DiscardHandler),
		// On a busy machine the whole process may stall for longer than the default.
		HangTimeout: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- host.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done; f.Close() })
	if err := host.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return host, f
}

// receiveAndAnswer passes one packet through the whole package: from the frontend to a reader, and
// back to the frontend.
func receiveAndAnswer(t testing.TB, host *Host, conn net.PacketConn, p sam.Packet, to *backend.Addr, buffer []byte) {
	frontendsOf(host).conns[0].receive(p)
	n, from, err := conn.ReadFrom(buffer)
	if err != nil {
		t.Fatal(err)
	}
	if to == nil {
		to = from.(*backend.Addr)
	}
	// The connection may be briefly full, since this loop does not wait.
	if _, err := conn.WriteTo(buffer[:n], to); err != nil && frontendsOf(host).conns[0].dropped.Load() == 0 {
		t.Fatal(err)
	}
}

// scenarios returns a packet of each kind, with the address to reply to.
func scenarios(t testing.TB, host *Host) map[backend.Kind]struct {
	packet sam.Packet
	to     *backend.Addr
} {
	remote := backendtest.NewRemote(t, host.Destination())
	payload := string(make([]byte, 1024))
	to := i2p.NewAddr(remote.Destination, 1)
	return map[backend.Kind]struct {
		packet sam.Packet
		to     *backend.Addr
	}{
		backend.Raw:       {sam.Packet{FromPort: 1, ToPort: 7, Protocol: 18, Data: []byte(payload)}, to},
		backend.Datagram:  {remote.Datagram(7, payload), nil},
		backend.Datagram2: {remote.Datagram2(7, payload), nil},
		backend.Datagram3: {remote.Datagram3(7, payload), to},
	}
}

func TestPacketPathAllocations(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector allocates")
	}
	host, _ := startHost(t)
	// Signing returns a new slice; nothing else allocates.
	want := map[backend.Kind]float64{backend.Raw: 0, backend.Datagram: 1, backend.Datagram2: 1, backend.Datagram3: 0}
	for kind, s := range scenarios(t, host) {
		conn, err := host.ListenPacket(kind, 7)
		if err != nil {
			t.Fatal(err)
		}
		buffer := make([]byte, 2048)
		got := testing.AllocsPerRun(500, func() { receiveAndAnswer(t, host, conn, s.packet, s.to, buffer) })
		if got > want[kind] {
			t.Errorf("%v: %v allocations per packet in and out, want at most %v", kind, got, want[kind])
		}
	}
}

func BenchmarkPacket(b *testing.B) {
	host, _ := startHost(b)
	for kind, s := range scenarios(b, host) {
		b.Run(kind.String(), func(b *testing.B) {
			conn, err := host.ListenPacket(kind, 7)
			if err != nil {
				b.Fatal(err)
			}
			defer conn.Close()
			buffer := make([]byte, 2048)
			b.ReportAllocs()
			for b.Loop() {
				receiveAndAnswer(b, host, conn, s.packet, s.to, buffer)
			}
		})
	}
}

// tapAndAnswer returns a function that passes one packet from the frontend to a Tap, and back to
// the frontend.
func tapAndAnswer(t testing.TB, host *Host, in sam.Packet, out Message) func() {
	stop, err := host.Tap(Match{Kind: out.Kind, Protocol: out.Protocol, Port: in.ToPort}, func(m Message) {
		out.FromPort, out.ToPort, out.Data = m.ToPort, m.FromPort, m.Data
		if err := host.SendMessage(out, SendOptions{}); err != nil && frontendsOf(host).conns[0].dropped.Load() == 0 {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return func() { frontendsOf(host).conns[0].receive(in) }
}

func TestTapAllocations(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector allocates")
	}
	host, _ := startHost(t)
	remote := i2p.NewAddr(backendtest.NewRemote(t, host.Destination()).Destination, 1)
	for kind, s := range scenarios(t, host) {
		echo := tapAndAnswer(t, host, s.packet, Message{Kind: kind, Protocol: s.packet.Protocol, Peer: remote})
		want := 0.0
		if kind == backend.Datagram || kind == backend.Datagram2 {
			want = 1 // signing returns a new slice
		}
		if got := testing.AllocsPerRun(500, echo); got > want {
			t.Errorf("%v: %v allocations per message in and out, want at most %v", kind, got, want)
		}
	}
}

func BenchmarkTap(b *testing.B) {
	host, _ := startHost(b)
	remote := i2p.NewAddr(backendtest.NewRemote(b, host.Destination()).Destination, 1)
	for kind, s := range scenarios(b, host) {
		b.Run(kind.String(), func(b *testing.B) {
			echo := tapAndAnswer(b, host, s.packet, Message{Kind: kind, Protocol: s.packet.Protocol, Peer: remote})
			b.ReportAllocs()
			for b.Loop() {
				echo()
			}
		})
	}
}

// TestStreamPathAllocations checks that recording a stream packet's frontend and choosing the
// frontend for the reply do not allocate.
func TestStreamPathAllocations(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector allocates")
	}
	host, _ := startHost(t)
	path := hostPath(t, host)
	if n := testing.AllocsPerRun(500, path); n > 0 {
		t.Errorf("%v allocations per packet in and out, want 0", n)
	}
}

// hostPath returns a function that receives one packet and sends one.
func hostPath(t testing.TB, host *Host) func() {
	remote := streaming.NewRemote(testkit.Keys(t).Destination)
	link, packet := streamLink{Host: host}, make([]byte, 1800)
	return func() {
		link.Heard(remote, frontendsOf(host).conns[0])
		// The connection may be briefly full, since this loop does not wait.
		if err := link.Send(remote, 80, 1, packet); err != nil && frontendsOf(host).conns[0].dropped.Load() == 0 {
			t.Fatal(err)
		}
	}
}

// A directLink connects a peer's streams directly to a frontend.
type directLink struct{ frontend *backendtest.Frontend }

func (l directLink) Send(_ *streaming.Remote, fromPort, toPort uint16, packet []byte) error {
	l.frontend.Deliver(sam.Packet{FromPort: fromPort, ToPort: toPort, Protocol: ProtocolStreaming, Data: packet})
	return nil
}

func (l directLink) Heard(*streaming.Remote, any) {}

// BenchmarkStream sends 64 KiB at a time over one stream from a Host to a peer, through SAM. Both
// ends run in this process.
func BenchmarkStream(b *testing.B) {
	host, frontend := startHost(b)
	keys := testkit.Keys(b)
	stack, err := streaming.New(streaming.Config{
		Origin: datagram.Origin{Destination: keys.Destination, Signer: keys},
		Link:   directLink{frontend}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		b.Fatal(err)
	}
	defer stack.Close()
	frontend.OnSend(func(p sam.Packet) {
		stack.Receive(streaming.Inbound{Data: p.Data, FromPort: p.FromPort, ToPort: p.ToPort})
	})
	frontend.Name(keys.Destination.Base32(), keys.Destination)
	ln, err := stack.Listen(80)
	if err != nil {
		b.Fatal(err)
	}
	near, err := host.DialContext(b.Context(), "", keys.Destination.Base64()+":80")
	if err != nil {
		b.Fatal(err)
	}
	far, err := ln.Accept()
	if err != nil {
		b.Fatal(err)
	}
	chunk, read := make([]byte, 64<<10), make(chan int64, 1)
	go func() {
		n, _ := io.Copy(io.Discard, far)
		read <- n
	}()
	b.SetBytes(int64(len(chunk)))
	before := packets(host)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := near.Write(chunk); err != nil {
			b.Fatal(err)
		}
	}
	near.Close()
	if n := <-read; n != int64(b.N*len(chunk)) {
		b.Fatalf("the peer received %d bytes, want %d", n, b.N*len(chunk))
	}
	b.ReportMetric(float64(packets(host)-before)/float64(b.N), "packets/op")
}

func packets(host *Host) uint64 {
	s := host.Stats().Streams
	return s.PacketsIn + s.PacketsOut
}
