package host

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/testkit"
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

// TestPingIsSigned checks that a ping has the form that stock streaming libraries answer: the right
// flags, FROM, the offline signature, and a signature over the whole packet.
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
			t.Errorf("ping = %x, want the token in the stream ID and payload, and zeros elsewhere in the header", b)
		}
		flags, key := uint16(0x228), keys.Destination.SigningKey()
		options := keys.Destination.Bytes()
		if o.Offline != nil {
			flags, key = 0xa28, transient.Destination.SigningKey()
			options = offline.AppendTo(options)
		}
		if got := binary.BigEndian.Uint16(b[18:]); got != flags {
			t.Errorf("flags = %#x, want %#x", got, flags)
		}
		if got := int(binary.BigEndian.Uint16(b[20:])); got != len(options)+64 {
			t.Errorf("%d bytes of options, want %d", got, len(options)+64)
		}
		at := 22 + len(options)
		if !bytes.Equal(b[22:at], options) {
			t.Error("options differ from FROM followed by the offline signature")
		}
		signature := bytes.Clone(b[at : at+64])
		copy(b[at:], make([]byte, 64))
		if err := key.Verify(b, signature); err != nil {
			t.Error(err)
		}
	}
}

func TestParsePongRefuses(t *testing.T) {
	valid := pongTo(sam.Packet{Data: append(make([]byte, streamHeader), make([]byte, 16)...)}).Data
	if _, ok := parsePong(valid); !ok {
		t.Fatal("parsePong rejected a valid pong")
	}
	for name, b := range map[string][]byte{
		"a ping":          withByte(valid, 0, 1),
		"no echo flag":    withByte(valid, streamFlags, 0),
		"NACKs":           withByte(valid, streamNACKCount, 1),
		"options":         withByte(valid, streamOptions, 1),
		"a short payload": valid[:len(valid)-1],
		"a header only":   valid[:streamHeader-1],
	} {
		if _, ok := parsePong(b); ok {
			t.Errorf("parsePong accepted %s, want it rejected", name)
		}
	}
}

// withByte returns a copy of b with one byte changed.
func withByte(b []byte, at int, value byte) []byte {
	b = bytes.Clone(b)
	b[at] = value
	return b
}

func FuzzParsePong(f *testing.F) {
	f.Add(make([]byte, streamHeader+16))
	f.Fuzz(func(t *testing.T, b []byte) {
		if nonce, ok := parsePong(b); ok && !bytes.Equal(nonce[:4], b[4:8]) {
			t.Error("token does not start with the receive stream ID")
		}
	})
}

// toUnknown returns a raw message to an unknown peer.
func toUnknown(t *testing.T) (Message, i2p.Hash) {
	to := i2p.NewAddr(testkit.Keys(t).Destination, 0)
	return Message{Kind: backend.Raw, Protocol: 18, Peer: to, Data: []byte("x")}, to.Hash
}

func (r *rig) send(m Message, o SendOptions) {
	r.t.Helper()
	if err := r.host.SendMessage(m, o); err != nil {
		r.t.Fatal(err)
	}
}

// searchedBy returns the frontend that sent a search ping, or -1 if none did, and the ping.
func (r *rig) searchedBy() (via int, ping sam.Packet) {
	r.t.Helper()
	via = -1
	for i, packets := range r.pingsBy() {
		for _, p := range packets {
			if via >= 0 {
				r.t.Fatal("more than one search ping was sent")
			}
			via, ping = i, p
		}
	}
	return via, ping
}

func pongOf(t *testing.T, ping sam.Packet) sam.Packet {
	var p streaming.Packet
	if err := p.Parse(ping.Data); err != nil {
		t.Fatal(err)
	}
	pong := streaming.Packet{ReceiveID: p.SendID, Flags: streaming.FlagEcho, Payload: p.Payload}
	return sam.Packet{Protocol: ProtocolStreaming, Data: pong.AppendTo(nil)}
}

// TestSearchFindsTheFrontend checks that queued datagrams, and all later ones, use the frontend
// through which the pong arrived.
func TestSearchFindsTheFrontend(t *testing.T) {
	for via := range 3 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 3, nil)
			defer r.stop()
			m, hash := toUnknown(t)
			r.send(m, SendOptions{})
			r.send(m, SendOptions{})
			_, ping := r.searchedBy()
			r.frontends[via].Deliver(pongOf(t, ping))
			synctest.Wait()
			r.send(m, SendOptions{})
			_, unsent := r.searchedBy()
			if unsent.Data != nil {
				t.Error("peer was searched again after its pong")
			}
			time.Sleep(searchRetryDelay)
			r.send(m, SendOptions{})
			frontendsOf(r.host).mu.Lock()
			known := frontendsOf(r.host).peers.byHash[hash]
			frontendsOf(r.host).mu.Unlock()
			if known == nil || known.conn != frontendsOf(r.host).conns[via] {
				t.Error("peer is not assigned to the frontend of its pong")
			}
			for i := range 3 {
				if i != via && len(r.frontends[i].Sent()) > 0 {
					t.Errorf("packets were sent through frontend %d, want all through %d", i, via)
				}
			}
		})
	}
}

// TestSearchWithoutAnAnswer checks that if a peer does not answer pings, queued datagrams are sent
// after a timeout, later ones are sent immediately, and the search is later repeated through
// another frontend.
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
			t.Errorf("search through frontend %d, %d sent, %d dropped; want a search, 0 and 3", first, n, r.host.Stats().Overflow)
		}
		time.Sleep(minSearchTimeout)
		if n := total(r.sentBy()); n != maxSearchPackets {
			t.Errorf("%d packets sent after the search timeout, want %d", n, maxSearchPackets)
		}
		r.send(m, SendOptions{})
		if n := total(r.sentBy()); n != 1 {
			t.Errorf("%d packets sent immediately after a failed search, want 1", n)
		}
		time.Sleep(searchRetryDelay)
		r.send(m, SendOptions{})
		if second, _ := r.searchedBy(); second != 1-first {
			t.Errorf("searches used frontends %d and %d, want different ones", first, second)
		}
	})
}

// TestFalsePong checks that a pong with the wrong token is ignored.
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
			t.Errorf("%d packets sent after a false pong, want 0 and the peer still unknown", n)
		}
	})
}

// TestSearchBeginsWhereRawCameIn checks that a search starts at the frontend that just received a
// raw datagram, since the outgoing datagram is probably the reply.
func TestSearchBeginsWhereRawCameIn(t *testing.T) {
	for via := range 3 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 3, nil)
			defer r.stop()
			r.listen(backend.Raw, 0)
			for range 5 {
				r.frontends[via].Deliver(sam.Packet{Protocol: 18, Data: []byte("question")})
				synctest.Wait()
				m, _ := toUnknown(t)
				r.send(m, SendOptions{})
				if got, _ := r.searchedBy(); got != via {
					t.Errorf("search through frontend %d, want %d", got, via)
				}
			}
		})
	}
}

// TestNoSearch checks that a peer is not pinged if it must not receive our LeaseSet, or if the Host
// cannot sign.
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
					t.Errorf("sent %d packets, want only the message, immediately", len(sent))
				}
			})
		})
	}
}

// acks returns the number of acks and keep-alives sent.
func (r *rig) acks() int {
	n := 0
	for _, packets := range r.collect(isPlainPing) {
		n += len(packets)
	}
	return n
}

// TestDatagramsAreAcked checks that a peer whose datagrams get no reply is pinged periodically.
func TestDatagramsAreAcked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2, nil)
		defer r.stop()
		remote := r.remote()
		r.listen(backend.Datagram, 7)
		for i, want := range []int{1, 0, 0, 1} {
			r.deliverFrom(1, remote)
			time.Sleep(ackDelay) // virtual time
			if got := r.acks(); got != want {
				t.Errorf("%d acks after %d s, want %d", got, 7*i, want)
			}
			time.Sleep(7 * time.Second)
		}
	})
}

// TestNoAckNeeded checks that neither a peer that gets replies nor one that does not sign is
// pinged.
func TestNoAckNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, nil)
		defer r.stop()
		answered, claimed := r.remote(), r.remote()
		conn := r.listen(backend.Datagram2, 7)
		r.listen(backend.Datagram3, 7)
		r.frontends[0].Deliver(answered.Datagram2(7, "x"))
		r.frontends[0].Deliver(claimed.Datagram3(7, "x"))
		_, from := read(t, conn)
		for range 10 {
			write(t, conn, from, "answer")
			time.Sleep(9 * time.Second)
			r.frontends[0].Deliver(answered.Datagram2(7, "x"))
		}
		if got := r.acks(); got > 1 { // one may be a keep-alive
			t.Errorf("%d pings to a peer that gets replies, want at most 1", got)
		}
	})
}

// TestNoAckWithoutSigner checks that a Host without a signing key sends no acks.
func TestNoAckWithoutSigner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, func(c *Config) { c.Signer = nil })
		defer r.stop()
		r.listen(backend.Datagram3, 7)
		r.frontends[0].Deliver(backendtest.NewRemote(t, r.keys.Destination).Datagram3(7, "x"))
		if got := r.acks(); got != 0 {
			t.Errorf("%d acks from a Host without a signer, want 0", got)
		}
	})
}

// TestSilentVisitorsGetOnePing checks that a peer that goes silent while its session is young gets
// one ping through its own frontend, and that an active peer gets none.
func TestSilentVisitorsGetOnePing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 3, nil)
		defer r.stop()
		conn := r.listen(backend.Datagram, 7)
		silent, active := r.remote(), r.remote()
		r.deliverFrom(1, silent)
		r.deliverFrom(2, active)
		time.Sleep(ackDelay)
		if got := r.acks(); got != 2 {
			t.Errorf("%d acks, want one for each peer", got)
		}
		for range 20 {
			r.deliverFrom(2, active)
			write(t, conn, i2p.NewAddr(active.Destination, 7), "answer") // otherwise it would be acked
			time.Sleep(keepAliveAge / 20)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		sent := r.collect(isPlainPing)
		if len(sent[1]) != 1 || total(sent) != 1 {
			t.Fatalf("pings per frontend = %s, want one through 1", counts(sent))
		}
		p := sent[1][0]
		if p.Peer != silent.Destination {
			t.Error("ping went to the active peer, want the silent one")
		}
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		if sent := r.collect(isPlainPing); total(sent) != 0 {
			t.Errorf("later pings per frontend = %s, want none", counts(sent))
		}
	})
}

// TestSilentVisitorsArePingedOnWithAStandbyRouter checks that with a standby router, a silent peer
// is pinged for five minutes.
func TestSilentVisitorsArePingedOnWithAStandbyRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newStandbyRig(t, 2)
		defer r.stop()
		r.listen(backend.Datagram, 7)
		r.deliverFrom(0, r.remote())
		time.Sleep(ackDelay)
		r.acks() // discard the datagram's ack
		time.Sleep(20 * time.Minute)
		if pings := total(r.collect(isPlainPing)); pings != int(keepAliveDuration/keepAliveAge)+1 {
			t.Errorf("%d pings, want one every %v for %v", pings, keepAliveAge, keepAliveDuration)
		}
	})
}
