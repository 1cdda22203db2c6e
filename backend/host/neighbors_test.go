package host

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/test/testkit"
)

// TestNeighbors checks that packets between neighbors bypass the frontends, even when all are lost,
// and that packets to a stopped neighbor are routed like any others.
func TestNeighbors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var neighbors Neighbors
		join := func(c *Config) { c.Neighbors = &neighbors }
		a, b := newStreamRig(t, 1, join), newStreamRig(t, 1, join)
		defer a.stop()
		for _, f := range append(a.frontends, b.frontends...) {
			f.Close()
		}
		from, to := a.listen(backend.Datagram, 7), b.listen(backend.Datagram, 8)
		write(t, from, i2p.NewAddr(b.keys.Destination, 8), "over the fence")
		synctest.Wait()
		if payload, addr := read(t, to); payload != "over the fence" || addr.Hash != a.keys.Destination.Hash() || addr.Port != 7 {
			t.Errorf("read %q from %v, want the neighbor's datagram from port 7", payload, addr)
		}
		echo(t, b.rig)
		conn, err := a.host.DialContext(t.Context(), "i2p", b.keys.Destination.Base32()+":80")
		if err != nil {
			t.Fatal(err)
		}
		want := seeded(100_000)
		go conn.Write(want)
		got := make([]byte, len(want))
		if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, want) {
			t.Errorf("echo differs from the data sent (err %v)", err)
		}
		b.stop()
		if _, err := from.WriteTo([]byte("gone"), i2p.NewAddr(b.keys.Destination, 8)); !errors.Is(err, backend.ErrNoFrontend) {
			t.Errorf("WriteTo a stopped neighbor = %v, want ErrNoFrontend", err)
		}
	})
}

// echo echoes all streams to port 80.
func echo(t *testing.T, r *rig) {
	t.Helper()
	ln, err := r.host.Listen(80)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				io.Copy(conn, conn)
				conn.Close()
			}()
		}
	}()
}

// TestNeighborsNeedADestination checks that Neighbors requires a Destination and no Name, because
// neighbors are identified by Destination.
func TestNeighborsNeedADestination(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"no Destination": func(c *Config) { c.Destination = i2p.Destination{} },
		"a Name":         func(c *Config) { c.Name = "one" },
	} {
		keys := testkit.Keys(t)
		cfg := Config{Signer: keys, Destination: keys.Destination, Neighbors: new(Neighbors), Frontends: []Frontend{{Addr: "127.0.0.1:1"}}}
		change(&cfg)
		if _, err := NewHost(cfg); !errors.Is(err, backend.ErrConfig) {
			t.Errorf("%s: NewHost = %v, want ErrConfig", name, err)
		}
	}
}

// TestDatagramsToSelf checks that a Host's packets to itself are delivered without passing through
// a frontend.
func TestDatagramsToSelf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		for _, kind := range []backend.Kind{backend.Datagram, backend.Datagram2, backend.Datagram3, backend.Raw} {
			from, to := r.listen(kind, 7), r.listen(kind, 8)
			write(t, from, i2p.NewAddr(r.keys.Destination, 8), "to myself")
			synctest.Wait()
			payload, addr := read(t, to)
			if payload != "to myself" || addr.Port != 7 || (kind != backend.Raw && addr.Hash != r.keys.Destination.Hash()) {
				t.Errorf("%v: read %q from %v, want the Host's own datagram from port 7", kind, payload, addr)
			}
			if kind == backend.Raw {
				continue
			}
			write(t, to, addr, "back")
			synctest.Wait()
			if payload, _ := read(t, from); payload != "back" {
				t.Errorf("%v: reply = %q, want back", kind, payload)
			}
		}
		for i, sent := range r.sentBy() {
			if len(sent) > 0 {
				t.Errorf("frontend %d got %d packets, want 0", i, len(sent))
			}
		}
	})
}

// TestTooMuchToSelf checks that loopback packets beyond the queue limit are dropped and counted,
// and that the others are kept.
func TestTooMuchToSelf(t *testing.T) {
	h, err := NewHost(Config{Signer: testkit.Keys(t), Frontends: []Frontend{{Addr: "127.0.0.1:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	h.loopback.running = true // so that nothing drains the queue
	const size = 1 << 10
	for range maxLoopbackBytes/size + 3 {
		h.deliverLocal(sam.Packet{Data: make([]byte, size)})
	}
	if got := h.overflow.Load(); got != 3 || h.loopback.queuedBytes != maxLoopbackBytes {
		t.Errorf("%d packets dropped, %d bytes queued; want 3 and %d", got, h.loopback.queuedBytes, maxLoopbackBytes)
	}
}

// TestStreamToSelf checks that a Host's stream to itself carries data in both directions and
// closes.
func TestStreamToSelf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStreamRig(t, 2, nil)
		defer r.stop()
		ln, err := r.host.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			conn, err := ln.Accept()
			if err == nil {
				io.Copy(conn, conn)
				conn.Close()
			}
		}()
		conn, err := r.host.DialContext(t.Context(), "i2p", r.keys.Destination.Base32()+":80")
		if err != nil {
			t.Fatal(err)
		}
		want := seeded(200_000)
		go func() {
			conn.Write(want)
			conn.(interface{ CloseWrite() error }).CloseWrite()
		}()
		got, err := io.ReadAll(conn)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("received %d of %d bytes, %v; want all intact", len(got), len(want), err)
		}
		conn.Close()
	})
}
