package host

import (
	"bytes"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/test/testkit"
	_ "github.com/onelease/onelease/test/testkit/seeded"
)

func TestEveryKindRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		remote := r.remote()
		f := r.frontends[0]
		f.Name(remote.Destination.Base32(), remote.Destination)
		for kind, in := range map[backend.Kind]sam.Packet{
			backend.Raw:       {FromPort: 1000, ToPort: 7, Protocol: 18, Data: []byte("in")},
			backend.Datagram:  remote.Datagram(7, "in"),
			backend.Datagram2: remote.Datagram2(7, "in"),
			backend.Datagram3: remote.Datagram3(7, "in"),
		} {
			conn := r.listen(kind, 7)
			f.Deliver(in)
			synctest.Wait()
			payload, from := read(t, conn)
			if payload != "in" || from.Port != 1000 || from.Network() != "i2p" {
				t.Errorf("%v: read %q from %v, want the datagram from I2P port 1000", kind, payload, from)
			}
			to := from
			if kind == backend.Raw {
				if from.Hash != (i2p.Hash{}) || from.String() != "unknown:1000" {
					t.Errorf("raw: sender = %v, want unknown:1000", from)
				}
				if _, err := conn.WriteTo([]byte("x"), from); err == nil {
					t.Error("raw: WriteTo an unknown sender succeeded, want an error")
				}
				to = i2p.NewAddr(remote.Destination, 1000)
			} else if from.String() != remote.Destination.Base32()+":1000" {
				t.Errorf("%v: sender = %v, want the peer's b32 address and port 1000", kind, from)
			}
			write(t, conn, to, "out")
			time.Sleep(minSearchTimeout) // raw datagrams wait for a search, in virtual time
			sent := r.sentBy()[0]
			if len(sent) != 1 || backend.Kind(sent[0].Protocol) != kind || sent[0].ToPort != 1000 || sent[0].FromPort != 7 {
				t.Fatalf("%v: sent %+v, want one packet of that kind from port 7 to 1000", kind, sent)
			}
			if got := remote.Open(sent[0]); got != "out" {
				t.Errorf("%v: payload = %q, want out", kind, got)
			}
		}
	})
}

func TestDatagram3LooksItsSenderUpOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		conn := r.listen(backend.Datagram3, 7)
		remote, other := r.remote(), r.remote()
		r.frontends[0].Deliver(remote.Datagram3(7, "in"))
		synctest.Wait()
		_, from := read(t, conn)
		if !from.Destination.IsZero() {
			t.Fatal("sender of a Datagram3 has a Destination, want only a hash")
		}
		if _, err := conn.WriteTo([]byte("x"), from); !errors.Is(err, sam.ResultKeyNotFound) {
			t.Errorf("WriteTo an unknown sender = %v, want ResultKeyNotFound", err)
		}
		third := &backend.Addr{Hash: testkit.Keys(t).Destination.Hash()}
		r.frontends[0].Name(third.Hash.Base32(), other.Destination)
		if _, err := conn.WriteTo([]byte("x"), third); !errors.Is(err, i2p.ErrInvalid) {
			t.Errorf("WriteTo after a lookup returned the wrong Destination = %v, want ErrInvalid", err)
		}
		r.frontends[0].Name(remote.Destination.Base32(), remote.Destination)
		write(t, conn, from, "x")
		r.frontends[0].OnLookup(func(string) { t.Error("name was looked up again, want it cached") })
		write(t, conn, from, "x")
		if sent := r.sentBy()[0]; len(sent) != 2 {
			t.Errorf("sent %d packets, want 2", len(sent))
		}
	})
}

func TestPacketConnDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		conn := r.listen(backend.Raw, 7)
		buffer := make([]byte, 10)
		start := time.Now()
		conn.SetReadDeadline(start.Add(time.Second))
		_, _, err := conn.ReadFrom(buffer)
		checkOpError(t, err, "read", os.ErrDeadlineExceeded)
		if got := time.Since(start); got != time.Second {
			t.Errorf("ReadFrom returned after %v, want 1s", got)
		}
		_, _, err = conn.ReadFrom(buffer) // the deadline stays expired
		checkOpError(t, err, "read", os.ErrDeadlineExceeded)
		var timeout net.Error
		if !errors.As(err, &timeout) || !timeout.Timeout() {
			t.Errorf("ReadFrom = %v, want a net.Error with Timeout", err)
		}
		// After its deadline ReadFrom fails, even if a datagram is queued.
		r.frontends[0].Deliver(sam.Packet{ToPort: 7, Protocol: 18, Data: []byte("x")})
		synctest.Wait()
		_, _, err = conn.ReadFrom(buffer)
		checkOpError(t, err, "read", os.ErrDeadlineExceeded)
		if payload, _ := read(t, conn); payload != "x" { // read resets the deadline
			t.Errorf("read %q, want x", payload)
		}
		// The deadline may be moved in either direction while a reader is blocked.
		conn.SetReadDeadline(time.Time{})
		failed := make(chan error, 1)
		go func() { _, _, err := conn.ReadFrom(buffer); failed <- err }()
		synctest.Wait()
		conn.SetReadDeadline(time.Now().Add(time.Hour))
		conn.SetReadDeadline(time.Now().Add(-time.Hour))
		checkOpError(t, <-failed, "read", os.ErrDeadlineExceeded)
		conn.SetDeadline(time.Now().Add(-time.Hour))
		_, err = conn.WriteTo([]byte("x"), i2p.NewAddr(r.keys.Destination, 1))
		checkOpError(t, err, "write", os.ErrDeadlineExceeded)
	})
}

func checkOpError(t *testing.T, err error, op string, want error) {
	t.Helper()
	var opError *net.OpError
	if !errors.Is(err, want) || !errors.As(err, &opError) || opError.Op != op || opError.Net != "i2p" {
		t.Errorf("error = %v, want a net.OpError for %s wrapping %v", err, op, want)
	}
}

func TestPacketConnClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		conn, second := r.listen(backend.Raw, 7), r.listen(backend.Raw, 8)
		failed := make(chan error, 2)
		for range 2 {
			go func() { _, _, err := conn.ReadFrom(nil); failed <- err }()
		}
		synctest.Wait()
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
		for range 2 {
			checkOpError(t, <-failed, "read", net.ErrClosed)
		}
		checkOpError(t, conn.Close(), "close", net.ErrClosed)
		_, err := conn.WriteTo([]byte("x"), i2p.NewAddr(r.keys.Destination, 1))
		checkOpError(t, err, "write", net.ErrClosed)
		checkOpError(t, conn.SetDeadline(time.Now()), "set", net.ErrClosed)
		conn = r.listen(backend.Raw, 7) // the port is free again
		go func() { _, _, err := second.ReadFrom(nil); failed <- err }()
		r.stop()
		checkOpError(t, <-failed, "read", net.ErrClosed)
		if _, err := r.host.ListenPacket(backend.Raw, 9); !errors.Is(err, net.ErrClosed) {
			t.Errorf("ListenPacket on a stopped Host = %v, want ErrClosed", err)
		}
	})
}

func TestPortsAndKinds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		any, seven := r.listen(backend.Raw, 0), r.listen(backend.Raw, 7)
		for _, port := range []uint16{7, 8, 0} {
			r.frontends[0].Deliver(sam.Packet{ToPort: port, Protocol: 18, Data: []byte{byte(port)}})
		}
		r.frontends[0].Deliver(r.remote().Datagram(7, "nobody listens to these"))
		r.frontends[0].Deliver(sam.Packet{ToPort: 7, Protocol: 224, Data: []byte("nor these")})
		synctest.Wait()
		for _, want := range []struct {
			conn    net.PacketConn
			payload string
		}{{seven, "\x07"}, {any, "\x08"}, {any, "\x00"}} {
			if got, _ := read(t, want.conn); got != want.payload {
				t.Errorf("read %q, want %q", got, want.payload)
			}
		}
		if s := r.host.Stats(); s.Unclaimed != 2 || s.Frontends[0].In != 5 {
			t.Errorf("stats = %+v, want 5 packets in and 2 unclaimed", s)
		}
		if _, err := r.host.ListenPacket(backend.Raw, 7); !errors.Is(err, backend.ErrPortInUse) {
			t.Errorf("ListenPacket on a port in use = %v, want ErrPortInUse", err)
		}
		if _, err := r.host.ListenPacket(6, 7); err == nil {
			t.Error("ListenPacket with an unknown kind succeeded, want an error")
		}
		if a := seven.LocalAddr().(*backend.Addr); a.Destination != r.keys.Destination || a.Port != 7 {
			t.Errorf("LocalAddr = %v, want the Host's Destination and port 7", a)
		}
	})
}

func TestReadFromCutsAndWriteToRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		conn, signed := r.listen(backend.Raw, 7), r.listen(backend.Datagram, 7)
		for _, payload := range []string{"12345", "67890"} {
			r.frontends[0].Deliver(sam.Packet{ToPort: 7, Protocol: 18, Data: []byte(payload)})
		}
		synctest.Wait()
		buffer := make([]byte, 3)
		if n, _, err := conn.ReadFrom(buffer); n != 3 || err != nil || string(buffer) != "123" {
			t.Errorf("ReadFrom into a short buffer = %d, %v, %q; want 3, nil, 123", n, err, buffer)
		}
		if payload, _ := read(t, conn); payload != "67890" {
			t.Errorf("datagram after a truncated one = %q, want 67890", payload)
		}
		to := i2p.NewAddr(testkit.Keys(t).Destination, 1)
		large := make([]byte, datagram.MaxSize+1)
		for _, c := range []net.PacketConn{conn, signed} {
			if _, err := c.WriteTo(large, to); !errors.Is(err, backend.ErrTooLarge) || !strings.Contains(err.Error(), "32768") {
				t.Errorf("WriteTo with an oversized payload = %v, want ErrTooLarge naming the limit", err)
			}
			if _, err := c.WriteTo([]byte("x"), &net.UDPAddr{}); err == nil {
				t.Error("WriteTo a UDP address succeeded, want an error")
			}
			if _, err := c.WriteTo([]byte("x"), nil); err == nil {
				t.Error("WriteTo a nil address succeeded, want an error")
			}
		}
		if _, err := conn.WriteTo(nil, to); err == nil {
			t.Error("WriteTo with an empty raw datagram succeeded, want an error")
		}
		write(t, signed, to, "") // allowed, because the packet still has a signature
		r.frontends[0].Kill()
		synctest.Wait()
		if _, err := conn.WriteTo([]byte("x"), to); !errors.Is(err, backend.ErrNoFrontend) {
			t.Errorf("WriteTo without a frontend = %v, want ErrNoFrontend", err)
		}
	})
}

func TestReceiveBufferIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, func(c *Config) { c.ReceiveBuffer = datagram.MaxSize })
		defer r.stop()
		conn := r.listen(backend.Raw, 7)
		const packets, size = 40, 1000
		for i := range packets {
			r.frontends[0].Deliver(sam.Packet{ToPort: 7, Protocol: 18, Data: bytes.Repeat([]byte{byte(i)}, size)})
		}
		synctest.Wait()
		fit := datagram.MaxSize / (size + entryCost)
		for i := range fit {
			if payload, _ := read(t, conn); payload != strings.Repeat(string([]byte{byte(i)}), size) {
				t.Fatalf("packet %d differs from the one delivered", i)
			}
		}
		if s := r.host.Stats(); s.Overflow != uint64(packets-fit) {
			t.Errorf("%d packets dropped by the full receive buffer, want %d", s.Overflow, packets-fit)
		}
	})
}

// TestPacketConnConcurrency runs concurrent readers and writers, for the race detector.
func TestPacketConnConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		conn := r.listen(backend.Raw, 7)
		to := i2p.NewAddr(r.keys.Destination, 7)
		for _, f := range r.frontends { // echoes the Host's datagrams
			f.OnSend(func(p sam.Packet) { p.FromPort = p.ToPort; f.Deliver(p) })
		}
		const writers, perWriter = 4, 50
		var group, readers sync.WaitGroup
		var mu sync.Mutex
		seen := map[string]int{}
		for range 3 {
			readers.Go(func() {
				buffer := make([]byte, 10)
				for {
					n, _, err := conn.ReadFrom(buffer)
					if err != nil {
						return
					}
					mu.Lock()
					seen[string(buffer[:n])]++
					mu.Unlock()
				}
			})
		}
		for w := range writers {
			group.Go(func() {
				for i := range perWriter {
					if _, err := conn.WriteTo([]byte{byte(w), byte(i)}, to); err != nil {
						t.Error(err)
					}
				}
			})
		}
		group.Wait()
		synctest.Wait()
		conn.Close()
		readers.Wait()
		if len(seen) != writers*perWriter {
			t.Errorf("%d distinct datagrams were echoed, want %d", len(seen), writers*perWriter)
		}
	})
}

// TestQueue checks that a queue returns payloads in order and stays within its limit.
func TestQueue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.IntRange(100, 3000).Draw(t, "limit")
		q := newQueue(limit)
		var model [][]byte
		used := 0
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			if rapid.Bool().Draw(t, "push") {
				payload := rapid.SliceOfN(rapid.Byte(), 0, 400).Draw(t, "payload")
				fits := used+len(payload)+entryCost <= limit
				if got := q.push(payload, nil); got != fits {
					t.Fatalf("push of %d bytes with %d of %d used = %v, want %v", len(payload), used, limit, got, fits)
				}
				if fits {
					model = append(model, payload)
					used += len(payload) + entryCost
				}
				continue
			}
			buffer := make([]byte, rapid.IntRange(0, 500).Draw(t, "buffer"))
			n, _, ok := q.pop(buffer)
			if ok != (len(model) > 0) {
				t.Fatalf("pop ok = %v with %d payloads queued", ok, len(model))
			}
			if !ok {
				continue
			}
			want := model[0]
			model, used = model[1:], used-len(want)-entryCost
			if !bytes.Equal(buffer[:n], want[:min(len(want), len(buffer))]) {
				t.Fatalf("pop = %x, want %x", buffer[:n], want)
			}
		}
	})
}

// TestPace checks that a pingLimiter allows one burst and then the configured rate, whenever it is
// called.
func TestPace(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const interval = 20 * time.Millisecond
		var p pingLimiter
		now := time.Unix(1_800_000_000, 0)
		var reserved []time.Time
		for range 100 {
			now = now.Add(time.Duration(rapid.IntRange(0, 100).Draw(t, "ms")) * time.Millisecond)
			at := p.reserve(now, interval)
			if at.Before(now) {
				t.Fatalf("reserved a time %v in the past", now.Sub(at))
			}
			reserved = append(reserved, at)
		}
		for i := pingBurst; i < len(reserved); i++ {
			if span := reserved[i].Sub(reserved[i-pingBurst]); span < interval {
				t.Fatalf("%d reservations within %v, want at least %v", pingBurst+1, span, interval)
			}
		}
	})
}
