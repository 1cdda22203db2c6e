package pluginwire

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/coalesce"
)

func packetConns(t testing.TB) (host, plugin *PacketConn) {
	h, p := sockets(t)
	host, plugin = NewPacketConn(h, nil), NewPacketConn(p, nil)
	t.Cleanup(func() { host.Close(); plugin.Close() })
	return host, plugin
}

func TestPackets(t *testing.T) {
	host, plugin := packetConns(t)
	from := []*i2p.Addr{newAddr(t, 1), {Port: 2}, {Hash: i2p.Hash{3}, Port: 3}}
	seen := make([]net.Addr, len(from))
	buffer := make([]byte, datagram.MaxSize)
	for i := range 300 {
		sent := bytes.Repeat([]byte{byte(i)}, i*i%datagram.MaxSize)
		if n, err := host.WriteTo(sent, from[i%3]); n != len(sent) || err != nil {
			t.Fatalf("WriteTo = %d, %v; want %d, nil", n, err, len(sent))
		}
		n, got, err := plugin.ReadFrom(buffer)
		if err != nil || !bytes.Equal(buffer[:n], sent) || *got.(*i2p.Addr) != *from[i%3] {
			t.Fatalf("packet %d: read %d bytes from %v, %v; want %d bytes from %v", i, n, got, err, len(sent), from[i%3])
		}
		if previous := seen[i%3]; previous != nil && previous != got {
			t.Fatal("an address was parsed again, want the cached one")
		}
		seen[i%3] = got
	}
	host.WriteTo([]byte("long"), from[0])
	host.TellLost(77)
	host.WriteTo([]byte("next"), from[0])
	if n, _, err := plugin.ReadFrom(buffer[:2]); n != 2 || err != nil {
		t.Errorf("ReadFrom into a 2-byte buffer = %d, %v; want 2, nil", n, err)
	}
	if n, _, err := plugin.ReadFrom(buffer); string(buffer[:n]) != "next" || err != nil || plugin.Lost() != 77 {
		t.Errorf("ReadFrom = %q, %v, Lost = %d; want \"next\", nil, 77", buffer[:n], err, plugin.Lost())
	}
}

func TestPacketConnErrors(t *testing.T) {
	host, plugin := packetConns(t)
	to := newAddr(t, 1)
	_, err := plugin.WriteTo(make([]byte, datagram.MaxSize+1), to)
	checkError(t, "WriteTo with an oversized datagram", err, datagram.ErrTooLarge)
	if _, err := plugin.WriteTo(nil, &net.UDPAddr{}); err == nil || !strings.Contains(err.Error(), "*i2p.Addr") {
		t.Errorf("WriteTo a UDP address = %v, want an error that names *i2p.Addr", err)
	}
	plugin.SetDeadline(time.Unix(1, 0))
	_, err = plugin.WriteTo(nil, to)
	checkError(t, "WriteTo after the deadline", err, os.ErrDeadlineExceeded)
	_, _, err = plugin.ReadFrom(nil)
	checkError(t, "ReadFrom after the deadline", err, os.ErrDeadlineExceeded)
	plugin.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
	_, _, err = plugin.ReadFrom(nil)
	checkError(t, "ReadFrom blocked until the deadline", err, os.ErrDeadlineExceeded)
	plugin.SetDeadline(time.Time{})

	for err = nil; err == nil; { // the host does not read
		_, err = plugin.WriteTo(make([]byte, 10_000), to)
	}
	checkError(t, "WriteTo a peer that does not read", err, coalesce.ErrFull)

	readErr := make(chan error)
	go func() {
		_, _, err := plugin.ReadFrom(nil)
		readErr <- err
	}()
	host.WriteTo(nil, to) // an empty datagram is delivered too
	if err := <-readErr; err != nil {
		t.Error(err)
	}
	go func() {
		_, _, err := plugin.ReadFrom(nil)
		readErr <- err
	}()
	host.Close()
	checkError(t, "ReadFrom after the peer closed", <-readErr, net.ErrClosed)
	if err := plugin.Close(); err != nil {
		t.Error(err)
	}
	checkError(t, "second Close", plugin.Close(), net.ErrClosed)
	_, err = plugin.WriteTo(nil, to)
	checkError(t, "WriteTo after Close", err, net.ErrClosed)
	checkError(t, "SetDeadline after Close", plugin.SetDeadline(time.Time{}), net.ErrClosed)
}

func TestClosedPacketConnHasSentItAll(t *testing.T) {
	host, plugin := packetConns(t)
	for i := range 100 {
		host.WriteTo(fmt.Append(nil, i), newAddr(t, 1))
	}
	host.Close()
	buffer := make([]byte, 10)
	for i := range 100 {
		if n, _, err := plugin.ReadFrom(buffer); string(buffer[:n]) != fmt.Sprint(i) || err != nil {
			t.Fatalf("ReadFrom = %q, %v; want \"%d\"", buffer[:n], err, i)
		}
	}
}

func TestOpenPackets(t *testing.T) {
	local, from := newAddr(t, 7), newAddr(t, 1)
	c, err := OpenPackets(t.Context(), serveOne(t, func(p Preface, raw net.Conn) {
		host := NewPacketConn(raw, nil)
		if p.Role != Packets || p.ID != 9 {
			t.Errorf("preface = %+v, want role Packets and ID 9", p)
		}
		host.Begin()
		host.WriteTo([]byte("hello"), from)
		host.Close()
	}), secret, 9, local)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	buffer := make([]byte, 10)
	if n, got, err := c.ReadFrom(buffer); string(buffer[:n]) != "hello" || got.String() != from.String() || c.LocalAddr() != local || err != nil {
		t.Errorf("ReadFrom = %q from %v, %v, LocalAddr = %v; want \"hello\" from %v and %v", buffer[:n], got, err, c.LocalAddr(), from, local)
	}
	_, err = OpenPackets(t.Context(), serveOne(t, func(_ Preface, raw net.Conn) {
		NewPacketConn(raw, nil).Refuse(streaming.ErrPortInUse)
	}), secret, 9, local)
	checkError(t, "OpenPackets on a refused port", err, streaming.ErrPortInUse)
}

func TestPacketAllocations(t *testing.T) {
	host, plugin := packetConns(t)
	to, data, buffer := newAddr(t, 1), make([]byte, 1400), make([]byte, 2000)
	sendOne := func() {
		if err := host.WritePacket(data, to); err != nil {
			t.Fatal(err)
		}
		if _, _, err := plugin.ReadPacket(buffer); err != nil {
			t.Fatal(err)
		}
	}
	for range 100 { // grow the buffers first
		sendOne()
	}
	if n := testing.AllocsPerRun(500, sendOne); n > 0 {
		t.Errorf("%v allocations per packet, want 0", n)
	}
	h, p := conns(t)
	if n := testing.AllocsPerRun(500, func() { h.Write(data); p.Read(buffer) }); n > 0 {
		t.Errorf("%v allocations per Write and Read, want 0", n)
	}
}

func FuzzPackets(f *testing.F) {
	f.Add(appendFrame(nil, typePacket, func(b []byte) []byte { return append(AppendAddr(b, nil), "x"...) }))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, p := net.Pipe()
		go func() { h.Write(b); h.Close() }()
		c := NewPacketConn(p, nil)
		for range len(b) + 1 {
			if _, _, err := c.ReadPacket(nil); err != nil {
				break
			}
		}
		c.Close()
	})
}
