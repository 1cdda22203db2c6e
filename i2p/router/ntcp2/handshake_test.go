package ntcp2

import (
	"bytes"
	"crypto/ecdh"
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// TestSipHash checks sipHash against the SipHash authors' test vector for 8 bytes.
func TestSipHash(t *testing.T) {
	key := [2]uint64{0x0706050403020100, 0x0f0e0d0c0b0a0908}
	if got := sipHash(key, 0x0706050403020100); got != 0x93f5f5799a932462 {
		t.Errorf("sipHash = %#x, want 0x93f5f5799a932462", got)
	}
}

// TestRecordedHandshake checks that a recorded handshake with a real i2pd is reproduced byte for
// byte.
func TestRecordedHandshake(t *testing.T) {
	b, err := os.ReadFile("testdata/i2pd.json")
	if err != nil {
		t.Fatal(err)
	}
	var r recording
	if err := json.Unmarshal(b, &r); err != nil {
		t.Fatal(err)
	}
	responder, err := i2p.ParseRouterInfo(r.Responder)
	if err != nil {
		t.Fatal(err)
	}
	initiator, err := i2p.ParseRouterInfo(r.Initiator)
	if err != nil {
		t.Fatal(err)
	}
	recorded := r.Handshake
	ephemeral, static := privateKey(t, recorded.Ephemeral), privateKey(t, recorded.Static)
	to := targets(responder)[0]
	h := newHandshake(responder.Hash(), to.static, to.iv, ephemeral)
	payload := appendRouterInfo(nil, initiator)
	request := options{network: testNetwork, version: protocolVersion, payload: len(payload) + noise.TagSize, clock: time.Unix(recorded.Clock, 0)}
	hello, err := h.sendHello(to.static, request, recorded.Hello[helloSize:])
	if err != nil || !bytes.Equal(hello, recorded.Hello) {
		t.Fatalf("message 1 = %x, %v; want the recorded bytes", hello, err)
	}
	created, err := h.readHello(recorded.Created, ephemeral)
	if err != nil || created.padding != len(recorded.Created)-helloSize || created.clock.Sub(request.clock).Abs() > 2*time.Second {
		t.Fatalf("options of message 2 = %+v, %v; want the recorded padding and clock", created, err)
	}
	h.readPadding(recorded.Created[helloSize:])
	if confirm, err := h.confirm(static, payload); err != nil || !bytes.Equal(confirm, recorded.Confirm) {
		t.Fatalf("message 3 = %x, %v; want the recorded bytes", confirm, err)
	}
	_, rx := h.directions()
	reader := frameReader{conn: newCannedConn(r.Frame), rx: rx, beforeRead: func() {}, afterRead: func(int) error { return nil }}
	blocks, err := reader.next()
	if err != nil {
		t.Fatal(err)
	}
	kind, data, _, err := nextBlock(blocks)
	if err != nil || kind != blockMessage {
		t.Fatalf("type of the first block = %d, %v; want blockMessage", kind, err)
	}
	m, err := i2np.ParseShort(data)
	if err != nil {
		t.Fatal(err)
	}
	if m.Type != i2np.TypeDatabaseStore || !bytes.Equal(m.Body, storeBody(responder)) {
		t.Errorf("i2pd's first message = %x, want %x", m.Body, storeBody(responder))
	}
}

func privateKey(t *testing.T, b []byte) *ecdh.PrivateKey {
	t.Helper()
	k, err := ecdh.X25519().NewPrivateKey(b)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// FuzzResponder checks that, for any content of message 1, the responder closes the connection in
// time and sends nothing that a stock router would not.
func FuzzResponder(f *testing.F) {
	f.Add([]byte{99, 2, 0, 3, 0, 20}, make([]byte, 3+staticSize+20))
	f.Add([]byte{2, 1, 255, 255, 255, 255}, []byte{})
	b := start(f, hidden)
	f.Fuzz(func(t *testing.T, request, rest []byte) {
		ephemeral, err := newEphemeral()
		if err != nil {
			t.Fatal(err)
		}
		static := b.cfg.Keys.Static.PublicKey().Bytes()
		h := newHandshake(b.cfg.Router, static, b.cfg.Keys.IV, ephemeral)
		hello, err := sealOptions(h, static, request)
		if err != nil {
			t.Fatal(err)
		}
		conn := newCannedConn(append(hello, rest...))
		if s, _, err := b.respond(conn, loopback.Addr()); err == nil {
			t.Errorf("respond established a session: %+v", s)
		}
		if n := conn.written.Len(); n != 0 && (n < helloSize || n > helloSize+maxHelloPadding) {
			t.Errorf("the responder wrote %d bytes, want none or one message 2", n)
		}
	})
}

// sealOptions is like sendHello with arbitrary options. If raw is too short to include a clock, the
// current time is used.
func sealOptions(h *handshake, remote, raw []byte) ([]byte, error) {
	b, err := h.sendHello(remote, options{}, nil)
	if err != nil {
		return nil, err
	}
	// Recompute the key and the hash that the options were sealed with.
	fresh := newHandshake(i2p.Hash{}, remote, h.iv, h.ephemeral)
	fresh.noise.MixHash(h.ephemeral.PublicKey().Bytes())
	if err := fresh.noise.MixDH(h.ephemeral, remote); err != nil {
		return nil, err
	}
	plain := options{clock: time.Now()}.encode()
	copy(plain, raw)
	return fresh.noise.Seal(b[:keySize], plain), nil
}

// FuzzInitiator checks that the initiator survives any message 2.
func FuzzInitiator(f *testing.F) {
	f.Add([]byte{0, 0, 0, 3}, []byte("padding"))
	f.Add([]byte{0, 0, 255, 255}, []byte{})
	a, b := start(f, hidden), start(f, nil)
	a.cfg.Skew = func(i2p.Hash, time.Duration) {}
	f.Fuzz(func(t *testing.T, created, rest []byte) {
		conn := newCannedConn(nil)
		conn.answer = func(hello []byte) []byte {
			ephemeral, err := newEphemeral()
			if err != nil {
				t.Fatal(err)
			}
			h := newHandshake(b.cfg.Router, b.cfg.Keys.Static.PublicKey().Bytes(), b.cfg.Keys.IV, ephemeral)
			if _, err := h.readHello(hello, b.cfg.Keys.Static); err != nil {
				t.Fatal(err)
			}
			h.readPadding(hello[helloSize:])
			before := h.noise
			answer, err := h.sendHello(h.remote[:], options{}, nil)
			if err != nil {
				t.Fatal(err)
			}
			before.MixHash(ephemeral.PublicKey().Bytes())
			if err := before.MixDH(ephemeral, h.remote[:]); err != nil {
				t.Fatal(err)
			}
			plain := options{clock: time.Now()}.encode()
			copy(plain, created)
			return append(before.Seal(answer[:keySize], plain), rest...)
		}
		s, err := a.initiate(conn, b.info, targets(b.info)[0])
		if err == nil && conn.written.Len() < staticSize {
			t.Errorf("initiate established a session without sending message 3: %+v", s)
		}
	})
}

// FuzzBlocks checks that neither a frame from an authenticated peer nor the payload of message 3
// makes the reader panic.
func FuzzBlocks(f *testing.F) {
	f.Add(appendPadding(appendDateTime([]byte{0, 0}, time.Now()))[lengthSize:])
	f.Add(appendTermination(nil, reasonIdle, 5))
	f.Add(append(message("x").AppendShort([]byte{blockMessage, 0, 10}), blockRouterInfo, 0, 3, 1, 2, 3))
	n := start(f, hidden)
	f.Add(appendRouterInfo(nil, n.info))
	f.Fuzz(func(t *testing.T, blocks []byte) {
		if len(blocks) > maxFrame-noise.TagSize {
			return
		}
		var keys [2][32]byte
		tx, rx := newDirection(keys[0], keys[1]), newDirection(keys[0], keys[1])
		s := n.newSession(newCannedConn(tx.seal(append(make([]byte, lengthSize), blocks...))))
		s.peer, s.reader.rx = &peer{hash: n.info.Hash()}, rx
		if err := s.read(); err == nil || err == errFrame {
			t.Errorf("read = %v, want an error other than errFrame", err)
		}
		_, _ = n.readInfo(blocks, n.cfg.Keys.Static.PublicKey().Bytes(), loopback.Addr())
	})
}

// TestLongPadding checks that peers may pad their hello as much as the specification allows, which
// is more than this package does.
func TestLongPadding(t *testing.T) {
	key, err := newEphemeral()
	if err != nil {
		t.Fatal(err)
	}
	static := key.PublicKey().Bytes()
	for padding, ok := range map[int]bool{256: true, 880: true, 881: false} {
		hello, err := newHandshake([32]byte{}, static, [16]byte{}, key).sendHello(static, options{}, make([]byte, padding))
		if err == nil {
			_, err = newHandshake([32]byte{}, static, [16]byte{}, key).readHello(hello, key)
		}
		if (err == nil) != ok {
			t.Errorf("hello with %d bytes of padding: error %v, want accepted: %v", padding, err, ok)
		}
	}
}
