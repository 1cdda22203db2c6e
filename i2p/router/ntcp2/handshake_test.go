package ntcp2

import (
	"bytes"
	"crypto/ecdh"
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/protocol/noise"
)

// The authors' test vector for 8 bytes.
func TestSipHash(t *testing.T) {
	key := [2]uint64{0x0706050403020100, 0x0f0e0d0c0b0a0908}
	if got := sipHash(key, 0x0706050403020100); got != 0x93f5f5799a932462 {
		t.Errorf("sipHash = %#x", got)
	}
}

// A handshake with a real i2pd comes out the same, byte for byte.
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
	said := r.Handshake
	ephemeral, static := privateKey(t, said.Ephemeral), privateKey(t, said.Static)
	to := targets(responder)[0]
	h := newHandshake(responder.Hash(), to.static, to.iv, ephemeral)
	payload := appendRouterInfo(nil, initiator)
	request := options{network: testNetwork, version: protocolVersion, payload: len(payload) + noise.TagSize, clock: time.Unix(said.Clock, 0)}
	hello, err := h.sendHello(to.static, request, said.Hello[helloSize:])
	if err != nil || !bytes.Equal(hello, said.Hello) {
		t.Fatalf("message 1 is %x, %v", hello, err)
	}
	created, err := h.readHello(said.Created, ephemeral)
	if err != nil || created.padding != len(said.Created)-helloSize || created.clock.Sub(request.clock).Abs() > 2*time.Second {
		t.Fatalf("message 2 says %+v, %v", created, err)
	}
	h.readPadding(said.Created[helloSize:])
	if confirm, err := h.confirm(static, payload); err != nil || !bytes.Equal(confirm, said.Confirm) {
		t.Fatalf("message 3 is %x, %v", confirm, err)
	}
	_, rx := h.directions()
	reader := frameReader{conn: newFeed(r.Frame), rx: rx, beforeRead: func() {}, afterRead: func(int) error { return nil }}
	blocks, err := reader.next()
	if err != nil {
		t.Fatal(err)
	}
	kind, data, _, err := nextBlock(blocks)
	if err != nil || kind != blockMessage {
		t.Fatalf("the first block is %d, %v", kind, err)
	}
	m, err := i2np.ParseShort(data)
	if err != nil {
		t.Fatal(err)
	}
	if m.Type != i2np.TypeDatabaseStore || !bytes.Equal(m.Body, storeBody(responder)) {
		t.Errorf("i2pd's first message is %x, ours would be %x", m.Body, storeBody(responder))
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

// For any content of message 1 the responder ends the connection in time, and sends
// nothing that a stock router would not.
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
		conn := newFeed(append(hello, rest...))
		if s, _, err := b.respond(conn, loopback.Addr()); err == nil {
			t.Errorf("a session: %+v", s)
		}
		if n := conn.written.Len(); n != 0 && (n < helloSize || n > helloSize+maxHelloPadding) {
			t.Errorf("answered by %d bytes", n)
		}
	})
}

// sealOptions is sendHello with any options, and the time of now if they have none.
func sealOptions(h *handshake, remote, raw []byte) ([]byte, error) {
	b, err := h.sendHello(remote, options{}, nil)
	if err != nil {
		return nil, err
	}
	// The key and the hash are those that the options were sealed with.
	again := newHandshake(i2p.Hash{}, remote, h.iv, h.ephemeral)
	again.noise.MixHash(h.ephemeral.PublicKey().Bytes())
	if err := again.noise.MixDH(h.ephemeral, remote); err != nil {
		return nil, err
	}
	plain := options{clock: time.Now()}.encode()
	copy(plain, raw)
	return again.noise.Seal(b[:keySize], plain), nil
}

// The initiator survives any message 2.
func FuzzInitiator(f *testing.F) {
	f.Add([]byte{0, 0, 0, 3}, []byte("padding"))
	f.Add([]byte{0, 0, 255, 255}, []byte{})
	a, b := start(f, hidden), start(f, nil)
	a.cfg.Skew = func(i2p.Hash, time.Duration) {}
	f.Fuzz(func(t *testing.T, created, rest []byte) {
		conn := newFeed(nil)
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
			t.Errorf("a session without message 3: %+v", s)
		}
	})
}

// No frame of an authenticated peer makes the reader panic, nor does message 3.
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
		s := n.newSession(newFeed(tx.seal(append(make([]byte, lengthSize), blocks...))))
		s.peer, s.reader.rx = &peer{hash: n.info.Hash()}, rx
		if err := s.read(); err == nil || err == errFrame {
			t.Errorf("ended with %v", err)
		}
		_, _ = n.readInfo(blocks, n.cfg.Keys.Static.PublicKey().Bytes(), loopback.Addr())
	})
}

// Peers may pad their hello as far as the specification allows, which is more than we do.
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
			t.Errorf("%d bytes of padding: %v", padding, err)
		}
	}
}
