package backend

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/testkit"
)

// The header of a packet ("Streaming Library Specification", Packet Format):
// send stream ID 4, receive stream ID 4, sequence number 4, ack through 4, NACK
// count 1, resend delay 1, flags 2, option size 2.
const (
	streamHeader    = 22
	streamNACKCount = 16
	streamFlags     = 18
	streamOptions   = 20
	streamEcho      = 1 << 9
)

// Stock streaming libraries answer a ping with these flags, FROM, the offline signature and
// the signature over all of it.
func TestPingIsSigned(t *testing.T) {
	keys, transient := testkit.Keys(t), testkit.Keys(t)
	offline, err := i2p.SignOffline(keys, transient.Destination.SigningKey(), time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range []datagram.Origin{
		{Destination: keys.Destination, Signer: keys},
		{Destination: keys.Destination, Signer: transient, Offline: offline},
	} {
		nonce := pingToken(bytes.Repeat([]byte{0xa5}, len(pingToken{})))
		b, err := streaming.AppendPing([]byte("x"), &o, nonce.id(), nonce[4:])
		if err != nil {
			t.Fatal(err)
		}
		b = b[1:]
		if !bytes.Equal(b[:4], nonce[:4]) || !bytes.HasSuffix(b, nonce[4:]) || !bytes.Equal(b[4:18], make([]byte, 14)) {
			t.Errorf("header or payload: %x", b)
		}
		flags, key := uint16(0x228), keys.Destination.SigningKey()
		options := keys.Destination.Bytes()
		if o.Offline != nil {
			flags, key = 0xa28, transient.Destination.SigningKey()
			options = offline.AppendTo(options)
		}
		if got := binary.BigEndian.Uint16(b[18:]); got != flags {
			t.Errorf("flags %#x, want %#x", got, flags)
		}
		if got := int(binary.BigEndian.Uint16(b[20:])); got != len(options)+64 {
			t.Errorf("%d bytes of options, want %d", got, len(options)+64)
		}
		at := 22 + len(options)
		if !bytes.Equal(b[22:at], options) {
			t.Error("the options are not FROM and the offline signature")
		}
		signature := bytes.Clone(b[at : at+64])
		copy(b[at:], make([]byte, 64))
		if err := key.Verify(b, signature); err != nil {
			t.Error(err)
		}
	}
}

func TestParsePongRefuses(t *testing.T) {
	good := pongTo(sam.Packet{Data: append(make([]byte, streamHeader), make([]byte, 16)...)}).Data
	if _, ok := parsePong(good); !ok {
		t.Fatal("a pong is refused")
	}
	for name, b := range map[string][]byte{
		"a ping":          with(good, 0, 1),
		"no echo flag":    with(good, streamFlags, 0),
		"NACKs":           with(good, streamNACKCount, 1),
		"options":         with(good, streamOptions, 1),
		"a short payload": good[:len(good)-1],
		"a header only":   good[:streamHeader-1],
	} {
		if _, ok := parsePong(b); ok {
			t.Errorf("%s is taken for a pong", name)
		}
	}
}

// with returns b with one byte changed.
func with(b []byte, at int, value byte) []byte {
	b = bytes.Clone(b)
	b[at] = value
	return b
}

func FuzzParsePong(f *testing.F) {
	f.Add(make([]byte, streamHeader+16))
	f.Fuzz(func(t *testing.T, b []byte) {
		if nonce, ok := parsePong(b); ok && !bytes.Equal(nonce[:4], b[4:8]) {
			t.Error("the token does not begin with the receive stream ID")
		}
	})
}

// toUnknown returns a raw message to a peer that was never heard.
func toUnknown(t *testing.T) (Message, i2p.Hash) {
	to := i2p.NewAddr(testkit.Keys(t).Destination, 0)
	return Message{Kind: Raw, Protocol: 18, Peer: to, Data: []byte("x")}, to.Hash
}

func (r *rig) send(m Message, o SendOptions) {
	r.t.Helper()
	if err := r.host.SendMessage(m, o); err != nil {
		r.t.Fatal(err)
	}
}

// searchedBy returns the ping of a search, and the frontend that it went out by; -1 if there
// was none.
func (r *rig) searchedBy() (by int, ping sam.Packet) {
	r.t.Helper()
	by = -1
	for i, packets := range r.pingsBy() {
		for _, p := range packets {
			if by >= 0 {
				r.t.Fatal("more than one ping")
			}
			by, ping = i, p
		}
	}
	return by, ping
}

func pongOf(t *testing.T, ping sam.Packet) sam.Packet {
	var p streaming.Packet
	if err := p.Parse(ping.Data); err != nil {
		t.Fatal(err)
	}
	pong := streaming.Packet{ReceiveID: p.SendID, Flags: streaming.FlagEcho, Payload: p.Payload}
	return sam.Packet{Protocol: ProtocolStreaming, Data: pong.AppendTo(nil)}
}

// The datagrams that wait go by the frontend that the pong came in by, and so do all later
// ones.
func TestSearchFindsTheFrontend(t *testing.T) {
	for by := range 3 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 3, nil)
			defer r.stop()
			m, hash := toUnknown(t)
			r.send(m, SendOptions{})
			r.send(m, SendOptions{})
			_, ping := r.searchedBy()
			r.frontends[by].Deliver(pongOf(t, ping))
			synctest.Wait()
			r.send(m, SendOptions{})
			_, unsent := r.searchedBy()
			if unsent.Data != nil {
				t.Error("searched again")
			}
			time.Sleep(searchRetryDelay)
			r.send(m, SendOptions{})
			frontendsOf(r.host).mu.Lock()
			known := frontendsOf(r.host).peers.byHash[hash]
			frontendsOf(r.host).mu.Unlock()
			if known == nil || known.conn != frontendsOf(r.host).conns[by] {
				t.Error("the peer is not with that frontend")
			}
			for i := range 3 {
				if i != by && len(r.frontends[i].Sent()) > 0 {
					t.Errorf("sent by %d, want all by %d", i, by)
				}
			}
		})
	}
}

// A peer that answers no pings gets the datagrams that waited after a moment, the others at
// once, and is searched by another frontend later.
func TestSearchWithoutAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		m, _ := toUnknown(t)
		for range maxSearchPackets + 3 {
			r.send(m, SendOptions{})
		}
		first, _ := r.searchedBy()
		if n := total(r.sentBy()); first < 0 || n != 0 || r.host.Stats().Overflow != 3 {
			t.Errorf("searched by %d, %d sent, %d lost", first, n, r.host.Stats().Overflow)
		}
		time.Sleep(minSearchTimeout)
		if n := total(r.sentBy()); n != maxSearchPackets {
			t.Errorf("%d sent after a moment", n)
		}
		r.send(m, SendOptions{})
		if n := total(r.sentBy()); n != 1 {
			t.Errorf("%d sent at once", n)
		}
		time.Sleep(searchRetryDelay)
		r.send(m, SendOptions{})
		if second, _ := r.searchedBy(); second != 1-first {
			t.Errorf("searched by %d, and then by %d", first, second)
		}
	})
}

// A pong with another token changes nothing.
func TestFalsePong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		m, hash := toUnknown(t)
		r.send(m, SendOptions{})
		_, ping := r.searchedBy()
		pong := pongOf(t, ping)
		pong.Data[len(pong.Data)-1] ^= 1
		r.frontends[0].Deliver(pong)
		synctest.Wait()
		if n := total(r.sentBy()); n != 0 || frontendsOf(r.host).peers.byHash[hash] != nil {
			t.Errorf("%d sent", n)
		}
	})
}

// A datagram soon after a raw one that came in is probably the answer, so the search begins
// at the same frontend.
func TestSearchBeginsWhereRawCameIn(t *testing.T) {
	for by := range 3 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 3, nil)
			defer r.stop()
			r.listen(Raw, 0)
			for range 5 {
				r.frontends[by].Deliver(sam.Packet{Protocol: 18, Data: []byte("question")})
				synctest.Wait()
				m, _ := toUnknown(t)
				r.send(m, SendOptions{})
				if got, _ := r.searchedBy(); got != by {
					t.Errorf("searched by %d, want %d", got, by)
				}
			}
		})
	}
}

// A peer is not pinged if it must not get our LeaseSet, or by a Host that cannot sign.
func TestNoSearch(t *testing.T) {
	for _, c := range []struct {
		signs bool
		o     SendOptions
	}{{true, SendOptions{NoLeaseSet: true}}, {false, SendOptions{}}} {
		t.Run(fmt.Sprint(c.signs), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, func(cfg *Config) {
					if !c.signs {
						cfg.Signer = nil
					}
				})
				defer r.stop()
				m, _ := toUnknown(t)
				r.send(m, c.o)
				synctest.Wait()
				sent := r.frontends[0].Sent()
				if len(sent) != 1 || sent[0].Protocol != 18 {
					t.Errorf("sent %d packets, want the message alone and at once", len(sent))
				}
			})
		})
	}
}

// acks counts the acks and keep-alives that went out.
func (r *rig) acks() int {
	n := 0
	for _, packets := range r.collect(isPlainPing) {
		n += len(packets)
	}
	return n
}

// A peer whose datagrams get no answer is pinged now and then.
func TestDatagramsAreAcked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		remote := r.remote()
		r.listen(Datagram, 7)
		for i, want := range []int{1, 0, 0, 1} {
			r.hear(1, remote)
			time.Sleep(ackDelay) // the bubble's clock
			if got := r.acks(); got != want {
				t.Errorf("%d acks after %d s, want %d", got, 7*i, want)
			}
			time.Sleep(7 * time.Second)
		}
	})
}

// A peer that gets answers is not pinged, nor is one that does not sign.
func TestNoAckNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		answered, claimed := r.remote(), r.remote()
		conn := r.listen(Datagram2, 7)
		r.listen(Datagram3, 7)
		r.frontends[0].Deliver(answered.Datagram2(7, "x"))
		r.frontends[0].Deliver(claimed.Datagram3(7, "x"))
		_, from := read(t, conn)
		for range 10 {
			write(t, conn, from, "answer")
			time.Sleep(9 * time.Second)
			r.frontends[0].Deliver(answered.Datagram2(7, "x"))
		}
		if got := r.acks(); got > 1 { // one may be a keep-alive
			t.Errorf("%d pings to a peer that gets answers", got)
		}
	})
}

// An ack needs a key to sign with.
func TestNoAckWithoutSigner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, func(c *Config) { c.Signer = nil })
		defer r.stop()
		r.listen(Datagram3, 7)
		r.frontends[0].Deliver(backendtest.NewRemote(t, r.keys.Destination).Datagram3(7, "x"))
		if got := r.acks(); got != 0 {
			t.Errorf("%d acks", got)
		}
	})
}

// A peer that falls silent while its session is young gets one ping by its own frontend; a
// peer that goes on sending gets none.
func TestSilentVisitorsGetOnePing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 3, nil)
		defer r.stop()
		conn := r.listen(Datagram, 7)
		silent, talker := r.remote(), r.remote()
		r.hear(1, silent)
		r.hear(2, talker)
		time.Sleep(ackDelay)
		if got := r.acks(); got != 2 {
			t.Errorf("%d acks, want one for each", got)
		}
		for range 20 {
			r.hear(2, talker)
			write(t, conn, i2p.NewAddr(talker.Destination, 7), "answer") // or it would be acked
			time.Sleep(keepAliveAge / 20)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		sent := r.collect(isPlainPing)
		if len(sent[1]) != 1 || total(sent) != 1 {
			t.Fatalf("pings by frontend: %s, want one by 1", counts(sent))
		}
		p := sent[1][0]
		if p.Peer != silent.Destination {
			t.Error("the ping goes to the one that talks")
		}
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		if sent := r.collect(isPlainPing); total(sent) != 0 {
			t.Errorf("more pings: %s", counts(sent))
		}
	})
}

// With a standby router, a silent peer is pinged for five minutes.
func TestSilentVisitorsArePingedOnWithAStandbyRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStandbyRig(t, 2)
		defer r.stop()
		r.listen(Datagram, 7)
		r.hear(0, r.remote())
		time.Sleep(ackDelay)
		r.acks() // that of the datagram
		time.Sleep(20 * time.Minute)
		if pings := total(r.collect(isPlainPing)); pings != int(keepAliveDuration/keepAliveAge)+1 {
			t.Errorf("%d pings, want one each %v for %v", pings, keepAliveAge, keepAliveDuration)
		}
	})
}
