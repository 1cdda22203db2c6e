package ssu2

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
	_ "github.com/onelease/onelease/test/testkit/seeded"
	"github.com/onelease/onelease/test/testkit/udpsim"
)

// TestAckProperty checks that an ACK block never covers a missing packet, and omits no received
// packet between its first and its last.
func TestAckProperty(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var h history
		model := map[int64]bool{}
		for range rapid.IntRange(1, 150).Draw(t, "runs") {
			first := rapid.Int64Range(0, 3000).Draw(t, "first")
			for n := range rapid.SampledFrom([]int64{1, 1, 1, 1, 1, 1, 2, 3, 300}).Draw(t, "length") {
				if n += first; h.has(n) != (model[n] || n < h.floor) {
					t.Fatalf("has(%d) disagrees with the model", n)
				} else if !h.has(n) {
					h.add(n)
					model[n] = true
				}
			}
		}
		room := rapid.IntRange(minAckBlock, 100).Draw(t, "room")
		block := h.appendAck(nil, room)
		spans := parseAck(make([]span, 0, 100), block[blockHeader:])
		if len(block) > room || len(h.spans) > maxSpans || spans[0].last != h.highest() {
			t.Fatalf("ACK block of %d bytes for spans %v exceeds a limit or omits the highest packet", len(block), h.spans)
		}
		for n := spans[len(spans)-1].first; n <= h.highest(); n++ {
			if slices.ContainsFunc(spans, func(s span) bool { return s.first <= n && n <= s.last }) != model[n] {
				t.Fatalf("ACK block is wrong for packet %d: spans %v were encoded as %v", n, h.spans, spans)
			}
		}
	})
}

// seedPayloads returns a plausible payload for each block type.
func seedPayloads() (all [][]byte) {
	keys := testkit.Must(i2p.GenerateRouterKeys())
	ri, at := testkit.Must(i2p.SignRouterInfo(i2p.RouterInfo{Published: time.Now()}, keys)), new(world).newAddr()
	hash, request, test := ri.Hash(), relayRequest.sign(keys, relayRequest.fields(1, at)), peerTest.sign(keys, peerTest.fields(1, at))
	var empty, filled []byte
	for kind := range byte(21) {
		if empty = appendBlock(empty, kind); kind != blockTermination {
			filled = appendBlock(filled, kind, slices.Repeat([]byte{3}, 18))
		}
	}
	return [][]byte{
		empty, filled, timeAndAddress(at), infoBlock(ri, 0), appendTermination(nil, 0, reasonReplaced),
		appendBlock(nil, blockAck, []byte{0, 0, 0, 1, 9, 255, 255}),
		appendBlock(nil, blockRelayRequest, []byte{0}, request), testBlock(1, 0, test), testBlock(4, 0, hash[:], test),
		appendBlock(infoBlock(ri, maxPayload), blockRelayIntro, []byte{0}, hash[:], request),
		append(infoBlock(ri, maxPayload), testBlock(2, 0, hash[:], test)...),
	}
}

// FuzzPacket sends any packet that a stranger with the router's RouterInfo could send. It must
// leave no state, and must not be amplified.
func FuzzPacket(f *testing.F) {
	for kind, payload := range seedPayloads() {
		f.Add(byte(kind+1), payload)
	}
	f.Add(byte(typeRequest), make([]byte, 60))
	f.Add(byte(typeTokenRequest), pad(dateTimeBlock(), 0))
	f.Fuzz(func(t *testing.T, kind byte, data []byte) {
		simulate(t, func(t *testing.T, w *world) {
			n, from, stop := w.start(spec{}), w.newAddr(), w.capture()
			w.Inject(udpsim.Packet{From: from, To: n.at, Data: data})
			if longHeader+len(data) >= protectedSize(kind)+minPayload {
				data = sealIntro(newLongHeader(kind, testNetwork, 1, 2, 0), &n.cfg.Keys.Intro, data)
				w.Inject(udpsim.Packet{From: from, To: n.at, Data: data})
			}
			if sleep(time.Second); n.footprint() != 0 || bytesTo(from, stop()) > max(len(data), 64) {
				t.Error("an unsolicited packet left state in the transport or got a larger reply, want neither")
			}
		})
	})
}

// FuzzPayload sends any payload that an authenticated peer could send. All state must be released
// when its session closes.
func FuzzPayload(f *testing.F) {
	for _, payload := range seedPayloads() {
		f.Add(payload, payload)
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		simulate(t, func(t *testing.T, w *world) {
			a, b := w.pair()
			_, _, _ = b.identify(first, nil, a.at)
			b.send(a.hash, message(3000))
			b.withSession(a.hash, func(s *session) { s.introducerUntil = time.Now().Add(time.Minute) })
			a.withSession(b.hash, func(s *session) {
				s.transmit(s.remote, 0, pad(slices.Clip(first), 0))
				s.transmit(s.remote, 0, pad(slices.Clip(second), 0))
			})
			if sleep(10 * time.Minute); b.footprint() != 0 {
				t.Error("transport still holds session state 10 minutes after the payloads, want none")
			}
		})
	})
}

func FuzzAddress(f *testing.F) {
	valid := i2p.Base64.EncodeToString(make([]byte, keySize))
	f.Add("30.1.0.1", "9000", "BC", valid, "1")
	f.Add("", "", "46", valid, "4294967295")
	f.Add("fe80::1%eth0", "0", "6", "AAAA", "-1")
	f.Fuzz(func(t *testing.T, host, port, caps, k, number string) {
		ri := &i2p.RouterInfo{Addresses: []i2p.RouterAddress{{Style: Style, Options: i2p.Mapping{
			"host": host, "port": port, "caps": caps, "s": k, "i": k, "ih0": k, "itag0": number, "iexp0": number, "v": "2",
		}}}}
		for _, family := range []Family{IPv4, IPv6} {
			if a := addressOf(ri, family); a != nil && a.host.IsValid() && (FamilyOf(a.host) != family || a.host.Addr().Zone() != "") {
				t.Errorf("addressOf returned %v as an %v address", a.host, family)
			}
		}
	})
}
