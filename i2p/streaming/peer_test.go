package streaming

import (
	"encoding/binary"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/internal/javasyn"
	"github.com/onelease/onelease/test/testkit"
)

func TestKindOfPeer(t *testing.T) {
	syn := func(resendDelay uint8) Packet { return Packet{Flags: FlagSync | FlagDelay, ResendDelay: resendDelay} }
	withDelay := func(seq uint32, delay uint16) Packet { return Packet{Seq: seq, Flags: FlagDelay, Delay: delay} }
	for name, test := range map[string]struct {
		packets []Packet
		want    peerKind
	}{
		"another SYN":               {[]Packet{syn(3), withDelay(1, 0)}, unknownPeer},
		"SYN of i2pd":               {[]Packet{syn(9), {Seq: 1}}, i2pdPeer},
		"retransmitted SYN":         {[]Packet{syn(9), syn(3)}, i2pdPeer},
		"end of a pause":            {[]Packet{syn(9), withDelay(0, 60000), withDelay(0, 1)}, i2pdPeer},
		"ack that requests an ack":  {[]Packet{syn(9), withDelay(0, 0)}, wideI2pdPeer},
		"data that requests an ack": {[]Packet{syn(9), withDelay(1, 0)}, wideI2pdPeer},
		"our own request":           {[]Packet{syn(9), withDelay(19, 1), withDelay(0, 0)}, oneleasePeer},
		"Java I2P":                  {[]Packet{syn(1), withDelay(8, 0)}, javaPeer},
		"I2P+":                      {[]Packet{{Flags: FlagSync | FlagMaxSize}}, javaPeer},
		"emissary":                  {[]Packet{{Flags: FlagSync}}, unknownPeer},
		"Java I2P after a pause":    {[]Packet{syn(1), withDelay(0, 61000), syn(1)}, pausedJavaPeer},
	} {
		kind := unknownPeer
		for _, p := range test.packets {
			kind = kind.kindAfter(&p)
		}
		if kind != test.want {
			t.Errorf("%s: kind = %d, want %d", name, kind, test.want)
		}
	}
}

// A javaVisitor models the receiving side of Java I2P's streaming library: it acks after half a
// second unless it is asked, and drops packets that are too far beyond a gap.
type javaVisitor struct {
	t      *testing.T
	site   *end
	origin datagram.Origin

	mu       sync.Mutex
	id       uint32 // of the current stream
	siteID   uint32
	arrived  map[uint32]bool
	next     uint32
	highest  uint32
	bytes    int
	ackAt    time.Time
	lose     uint32 // a packet to lose once, unless it is 0
	overruns int
	acks     int
}

const (
	javaOneWay   = 700 * time.Millisecond
	javaAckDelay = 500 * time.Millisecond
	javaBuffer   = 124
)

// newJavaVisitor returns a visitor of a site that responds to each stream with size bytes.
func newJavaVisitor(t *testing.T, size int) *javaVisitor {
	w := newUniformWire(1)
	v := &javaVisitor{t: t, site: w.add(t, Config{}), origin: newOrigin(t, i2p.SigEd25519)}
	w.add(t, Config{Origin: v.origin})
	w.drop = func(_ *end, p *Packet) bool {
		header, payload := *p, len(p.Payload)
		time.AfterFunc(javaOneWay, func() { v.receive(&header, payload) })
		return true
	}
	go respond(testkit.Must(v.site.Listen(0)), size)
	return v
}

func respond(ln net.Listener, size int) {
	for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
		go conn.Write(make([]byte, size))
	}
}

// fetch opens a stream, and returns how long size bytes took to arrive.
func (v *javaVisitor) fetch(size int, lose uint32) time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.id++
	v.arrived = map[uint32]bool{}
	v.next, v.highest, v.bytes = 0, 0, 0
	v.lose = lose
	v.send(testkit.Must((&Packet{
		ReceiveID: v.id, Flags: FlagSync | FlagFrom | FlagNoAck | FlagDelay, ResendDelay: javasyn.ResendDelay,
		NACKs: v.site.remote.Hash[:], Payload: []byte("GET"),
	}).AppendSigned(nil, &v.origin)))
	start := time.Now()
	for v.bytes < size {
		if time.Since(start) > 5*time.Minute {
			v.t.Fatalf("%d of %d bytes arrived", v.bytes, size)
		}
		v.mu.Unlock()
		time.Sleep(10 * time.Millisecond)
		v.mu.Lock()
	}
	return time.Since(start)
}

func (v *javaVisitor) send(packet []byte) {
	time.AfterFunc(javaOneWay, func() { v.site.Receive(Inbound{Data: packet}) })
}

func (v *javaVisitor) receive(p *Packet, payload int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case p.SendID != v.id:
		return
	case p.Seq == v.lose && v.lose != 0:
		v.lose = 0
		return
	case p.Seq > v.next+javaBuffer:
		v.overruns++
		return
	case !v.arrived[p.Seq]:
		v.arrived[p.Seq] = true
		v.bytes += payload
	}
	v.siteID = p.ReceiveID
	v.highest = max(v.highest, p.Seq)
	for v.arrived[v.next] {
		v.next++
	}
	delay := javaAckDelay
	if p.Flags&FlagDelay != 0 {
		delay = time.Duration(p.Delay) * time.Millisecond
	}
	if at := time.Now().Add(delay); v.ackAt.IsZero() || at.Before(v.ackAt) {
		v.ackAt = at
		time.AfterFunc(delay, v.ackIfDue)
	}
}

func (v *javaVisitor) ackIfDue() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.ackAt.IsZero() || time.Now().Before(v.ackAt) {
		return
	}
	v.ackAt = time.Time{}
	v.acks++
	ack := Packet{SendID: v.siteID, ReceiveID: v.id, AckThrough: v.highest}
	for seq := v.next; seq < v.highest; seq++ {
		if !v.arrived[seq] {
			ack.NACKs = binary.BigEndian.AppendUint32(ack.NACKs, seq)
		}
	}
	v.send(ack.AppendTo(nil))
}

// TestJavaPageAfterALoss checks that a page takes one round trip for Java I2P, before and after a
// loss, and that a larger one does not wait for Java's delayed acks.
func TestJavaPageAfterALoss(t *testing.T) {
	const roundTrip, slack = 2 * javaOneWay, 100 * time.Millisecond
	for size, want := range map[int]time.Duration{30_000: roundTrip + slack, 50_000: 2*roundTrip + 3*slack} {
		synctest.Test(t, func(t *testing.T) {
			v := newJavaVisitor(t, size)
			for i, lose := range []uint32{0, 5, 0} {
				if took := v.fetch(size, lose); lose == 0 && took > want {
					t.Errorf("page %d of %d bytes took %v, want at most %v", i+1, size, took, want)
				}
				time.Sleep(10 * time.Second)
			}
			v.site.Close()
			time.Sleep(time.Minute)
		})
	}
}

// TestJavaBufferIsNotOverrun checks that a download fills Java I2P's buffer in each round trip, but
// sends nothing beyond it after a loss, and asks for a bounded number of acks.
func TestJavaBufferIsNotOverrun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const packets = 3000
		v := newJavaVisitor(t, packets*defaultPayload)
		rounds := int(v.fetch(packets*defaultPayload, packets/2) / (2 * javaOneWay))
		v.site.Close()
		time.Sleep(time.Minute)
		v.mu.Lock()
		defer v.mu.Unlock()
		if want := packets/javaWindow + 8; rounds > want {
			t.Errorf("the download took %d round trips, want at most %d", rounds, want)
		}
		if v.overruns > 0 {
			t.Errorf("%d packets overran the buffer, want 0", v.overruns)
		}
		if want := 3 * requestsPerRound * rounds; v.acks > want {
			t.Errorf("%d acks in %d round trips, want at most %d", v.acks, rounds, want)
		}
	})
}

// TestFullWindowRequestsAnAck checks that the packet after which a stream must wait requests an ack,
// and that Onelease recognizes itself by that request.
func TestFullWindowRequestsAnAck(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		time.Sleep(5 * time.Second)
		var last uint32
		var requests []uint32
		w.set(func() {
			w.drop = func(from *end, p *Packet) bool {
				if from == a {
					last = p.Seq
				}
				if from == a && p.Flags&FlagDelay != 0 {
					requests = append(requests, p.Seq)
				}
				return false
			}
		})
		go dialled.Write(make([]byte, 100_000))
		time.Sleep(time.Second)
		w.set(func() {
			if len(requests) == 0 || requests[len(requests)-1] != last || len(requests) > 2 {
				t.Errorf("packets %v requested an ack, want one or two, ending with the last one, %d", requests, last)
			}
		})
		if kind := peerKind(accepted.bundle.kind.Load()); kind != oneleasePeer {
			t.Errorf("the receiver takes the sender for kind %d, want %d", kind, oneleasePeer)
		}
	})
}

// TestNoRequestDuringOurPause checks that our packets do not end a pause that we have asked for.
func TestNoRequestDuringOurPause(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		go accepted.Write(make([]byte, 16<<20))
		time.Sleep(20 * time.Second)
		w.set(func() {
			w.drop = func(from *end, p *Packet) bool {
				if from == a && p.Flags&FlagDelay != 0 && p.Delay != ChokeDelay {
					t.Errorf("packet %d has delay %d while the reader is behind, want none or a pause", p.Seq, p.Delay)
				}
				return false
			}
		})
		go dialled.Write(make([]byte, 200_000))
		time.Sleep(5 * time.Second)
		w.set(func() { w.drop = nil })
	})
}
