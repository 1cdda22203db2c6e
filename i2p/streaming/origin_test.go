package streaming

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
)

var errNoDelegation = errors.New("no delegation")

// A rotatingOrigin is a Destination whose transient key can be replaced.
type rotatingOrigin struct {
	keys    *i2p.Keys
	current atomic.Pointer[datagram.Origin]
}

func newRotatingOrigin(t testing.TB) *rotatingOrigin {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return &rotatingOrigin{keys: keys}
}

// renew installs a new transient key with the given lifetime.
func (c *rotatingOrigin) renew(t testing.TB, lifetime time.Duration) *datagram.Origin {
	t.Helper()
	transient := newOrigin(t, i2p.SigEd25519)
	offline, err := i2p.SignOffline(c.keys, transient.Destination.SigningKey(), time.Now().Add(lifetime))
	if err != nil {
		t.Fatal(err)
	}
	o := &datagram.Origin{Destination: c.keys.Destination, Signer: transient.Signer, Offline: offline}
	c.current.Store(o)
	return o
}

func (c *rotatingOrigin) origin() (*datagram.Origin, error) {
	if o := c.current.Load(); o != nil && !o.Expired(time.Now()) {
		return o, nil
	}
	return nil, errNoDelegation
}

func (c *rotatingOrigin) config() Config {
	return Config{Origin: datagram.Origin{Destination: c.keys.Destination}, Current: c.origin}
}

// A keyRecorder records the transient keys of the signed packets that one end sends.
type keyRecorder struct {
	from       *end
	keys       [][]byte
	incomplete int // signed packets without an offline signature or without FROM
}

// watch records the keys that from uses. It observes packets through the wire's drop function, and
// drops none.
func (w *wire) watch(from *end) *keyRecorder {
	s := &keyRecorder{from: from}
	w.set(func() { w.drop = s.record })
	return s
}

func (s *keyRecorder) record(from *end, p *Packet) bool {
	if from != s.from || p.Flags&FlagSigned == 0 {
		return false
	}
	if p.Flags&FlagOffline == 0 || p.Flags&FlagFrom == 0 {
		s.incomplete++
		return false
	}
	offline, _, err := i2p.ParseOfflineSignature(p.raw[p.signaturesStart:p.signaturesEnd], i2p.SigEd25519)
	if err == nil {
		s.keys = append(s.keys, offline.Key.Key)
	}
	return false
}

// checkAllSignedBy checks that at least n signed packets were recorded, and that o signed all of
// them.
func (s *keyRecorder) checkAllSignedBy(t *testing.T, o *datagram.Origin, n int) {
	t.Helper()
	s.from.wire.mu.Lock()
	defer s.from.wire.mu.Unlock()
	if s.incomplete > 0 || len(s.keys) < n {
		t.Errorf("recorded %d signed packets and %d more without FROM or OFFLINE_SIGNATURE; want at least %d and 0", len(s.keys), s.incomplete, n)
	}
	for i, key := range s.keys {
		if !bytes.Equal(key, o.Offline.Key.Key) {
			t.Errorf("packet %d is signed with the wrong transient key", i)
		}
	}
}

func TestStreamKeepsTheKeyThatItBeganWith(t *testing.T) {
	for name, accept := range map[string]bool{"dialled": false, "accepted": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, c := newWire(7), newRotatingOrigin(t)
				first := c.renew(t, 24*time.Hour)
				ours, remote := w.add(t, c.config()), w.add(t, Config{})
				seen := w.watch(ours)
				local, peer := connectEither(t, ours, remote, accept)
				second := c.renew(t, 24*time.Hour)
				transfer(t, local, peer, 1, 50<<10) // transfer closes the write side
				transfer(t, peer, local, 2, 50<<10)
				time.Sleep(time.Second)
				seen.checkAllSignedBy(t, first, 2)
				seen = w.watch(ours)
				local, peer = connectEither(t, ours, remote, accept)
				local.Reset()
				if _, err := peer.Read(make([]byte, 1)); !errors.Is(err, ErrReset) {
					t.Errorf("remote's Read error = %v, want ErrReset", err)
				}
				seen.checkAllSignedBy(t, second, 2)
			})
		})
	}
}

// connectEither opens a stream between ours and remote, and returns the side of ours first. If
// accept is set, remote dials.
func connectEither(t *testing.T, ours, remote *end, accept bool) (local, peer *Stream) {
	t.Helper()
	if accept {
		peer, local = connect(t, remote, ours)
		return local, peer
	}
	return connect(t, ours, remote)
}

// TestStreamOutlivesItsPermission checks that a stream that outlives its offline signature is
// closed with the newest one.
func TestStreamOutlivesItsPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := newWire(7), newRotatingOrigin(t)
		c.renew(t, time.Hour)
		ours, remote := w.add(t, c.config()), w.add(t, Config{})
		local, peer := connect(t, ours, remote)
		time.Sleep(30 * time.Minute)
		second := c.renew(t, time.Hour)
		time.Sleep(31 * time.Minute) // the first offline signature has expired
		seen := w.watch(ours)
		transfer(t, local, peer, 1, 50<<10)
		transfer(t, peer, local, 2, 50<<10)
		time.Sleep(time.Second)
		seen.checkAllSignedBy(t, second, 1)
		if n := ours.Stats().Open + remote.Stats().Open; n != 0 {
			t.Errorf("%d streams are still open, want 0", n)
		}
	})
}

// TestStreamEndsWithAPermissionThatIsOver checks that, without a newer offline signature, the
// expired one can still close the stream, because the peer has seen it in the SYN.
func TestStreamEndsWithAPermissionThatIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := newUniformWire(7), newRotatingOrigin(t)
		c.renew(t, time.Hour)
		ours, remote := w.add(t, c.config()), w.add(t, Config{})
		local, peer := connect(t, ours, remote)
		time.Sleep(2 * time.Hour)
		transfer(t, local, peer, 1, 50<<10)
		local.Reset()
		time.Sleep(time.Second)
		if _, err := peer.Write([]byte("x")); !errors.Is(err, ErrReset) {
			t.Errorf("remote's Write error = %v, want ErrReset", err)
		}
		if n := remote.Stats().Unsigned; n != 0 {
			t.Errorf("%d packets were counted as unsigned, want 0", n)
		}
	})
}

// TestExpiredBlockOfAnotherKey checks that an expired offline signature is refused for a key that
// was not in the SYN.
func TestExpiredBlockOfAnotherKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := newWire(7), newRotatingOrigin(t)
		other := c.renew(t, time.Minute)
		c.renew(t, 24*time.Hour)
		ours, remote := w.add(t, c.config()), w.add(t, Config{})
		local, peer := connect(t, ours, remote)
		time.Sleep(time.Hour)
		local.mu.Lock()
		local.sendWithLocked(other, FlagReset)
		local.mu.Unlock()
		time.Sleep(time.Second)
		if n := remote.Stats(); n.Unsigned != 1 || n.Open != 1 {
			t.Errorf("Unsigned = %d, Open = %d; want 1 and 1", n.Unsigned, n.Open)
		}
		peer.Reset()
	})
}

// sendWithLocked sends the next packet with the given flags, signed by o.
func (st *Stream) sendWithLocked(o *datagram.Origin, flags Flags) {
	p := Packet{SendID: st.remoteID, ReceiveID: st.id, Seq: st.una + uint32(st.sent), Flags: flags}
	st.stack.sendPacket(st.flow.view.link, o, st.remote, st.localPort, st.remotePort, &p)
}

// TestNoStreamsBeforeAPermission checks that no stream opens without a valid offline signature, and
// that the peer's next SYN is accepted once there is one.
func TestNoStreamsBeforeAPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := newWire(7), newRotatingOrigin(t)
		ours, remote := w.add(t, c.config()), w.add(t, Config{})
		ln, err := ours.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		if _, err := ours.Dial(context.Background(), remote.remote, 0, 80); !errors.Is(err, errNoDelegation) {
			t.Errorf("Dial = %v, want errNoDelegation", err)
		}
		dialled := make(chan *Stream, 1)
		go func() {
			st, err := remote.Dial(context.Background(), ours.remote, 0, 80)
			if err != nil {
				t.Errorf("the remote's Dial: %v", err)
			}
			dialled <- st
		}()
		time.Sleep(5 * time.Second)
		if s := ours.Stats(); s.Open != 0 || s.PacketsOut != 0 {
			t.Errorf("stats without a delegation = %+v, want no streams and no packets sent", s)
		}
		c.renew(t, time.Hour)
		st := <-dialled
		if st == nil {
			return
		}
		checkStreamWorks(t, st, ln)
	})
}

// checkStreamWorks accepts the other end of st from ln and checks that data written to st arrives.
func checkStreamWorks(t *testing.T, st *Stream, ln net.Listener) {
	t.Helper()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	st.Write([]byte("word"))
	b := make([]byte, 4)
	if _, err := io.ReadFull(conn, b); err != nil || string(b) != "word" {
		t.Errorf("read %q, %v; want \"word\"", b, err)
	}
	conn.Close()
	st.Close()
}
