package ssu2

import (
	"bytes"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/udpsim"
)

// firstPacketTo returns a Session Request from n, or a Token Request if token is 0.
func (n *node) firstPacketTo(to *node, token uint64) []byte {
	d := dial{t: n.Transport, addr: addressOf(to.info(), FamilyOf(to.at)), id: randomID(), peerID: randomID(), token: token}
	_, p, err := d.firstPacket()
	return testkit.Must(p, err)
}

// TestForgeriesHaveNoEffect checks that damaged copies of every packet, arriving before the
// original, change nothing.
func TestForgeriesHaveNoEffect(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, b := w.start(spec{}), w.start(spec{})
		w.SetFilter(func(p udpsim.Packet) bool {
			go func() {
				for _, i := range []int{0, 9, 12, 13, 17, 33, len(p.Data) - 25, len(p.Data) - 1} {
					damaged := slices.Clone(p.Data)
					damaged[i] ^= 1
					w.Inject(udpsim.Packet{From: p.From, To: p.To, Data: damaged})
					w.Inject(udpsim.Packet{From: p.From, To: p.To, Data: p.Data[:i]})
				}
				w.Inject(p)
			}()
			return false
		})
		a.dial(b.info())
		checkDelivery(a, b)
		if s := b.Stats(); s.Accepted != 1 || s.FailedIn != 0 || b.Counters().Invalid == 0 {
			t.Errorf("Stats = %+v, Counters = %+v; want 1 accepted, no failures, and invalid packets counted", s, b.Counters())
		}
	})
}

func TestReplayHasNoEffect(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		stop := w.capture()
		a, b := w.pair()
		checkDelivery(a, b)
		recorded := stop()
		for range 3 { // during the session, while the token is valid, and later
			for _, p := range recorded {
				w.Inject(p)
			}
			sleep(time.Second)
			b.Reset()
			sleep(closingTimeout + time.Second)
			if len(a.take())+len(b.take())+b.footprint() != 0 {
				t.Error("replayed packets delivered a message or left state, want no effect")
			}
		}
	})
}

func TestUnvalidatedAddressGetsOneShortAnswer(t *testing.T) {
	bothFamilies(t, func(t *testing.T, w *world) {
		a, b := w.start(spec{}), w.start(spec{})
		bare := longHeader + len(timeAndAddress(a.at)) + 16
		for i := range uint64(40) {
			victim, request, stop := w.newAddr(), a.firstPacketTo(b, i%2), w.capture()
			w.Inject(udpsim.Packet{From: victim, To: b.at, Data: request})
			w.Inject(udpsim.Packet{From: victim, To: b.at, Data: randomBytes(100)})
			sleep(time.Minute)
			if got := bytesTo(victim, stop()); got == 0 || got > max(len(request), bare) {
				t.Errorf("replied with %d bytes to a request of %d, want one short reply", got, len(request))
			}
		}
		if l := &b.listener; b.footprint()+l.issued.Len()+l.replays.Len()+l.rates.Len()+b.contacted.Len() != 0 {
			t.Error("requests from unvalidated addresses left state in the listener, want none")
		}
	})
}

// TestForgedMigration makes a peer send valid packets from a victim's address while the router has
// much to send. The victim must not receive more than the peer sent.
func TestForgedMigration(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, b := w.pair()
		victim, spent, received := w.newAddr(), 0, 0
		w.SetFilter(func(p udpsim.Packet) bool {
			if p.To == victim {
				received += len(p.Data)
			} else if p.From == a.at {
				spent += len(p.Data)
				go w.Inject(udpsim.Packet{From: victim, To: p.To, Data: p.Data})
			}
			return p.From != a.at
		})
		for range 10 {
			b.send(a.hash, message(5000))
			a.withSession(b.hash, func(s *session) {
				s.transmit(s.remote, 0, appendBlock(nil, blockPathResponse, make([]byte, 8)))
				s.transmit(s.remote, 0, appendBlock(nil, blockPathChallenge, make([]byte, 1000)))
			})
			sleep(time.Second)
		}
		w.SetFilter(nil)
		if at, _ := b.Remote(a.hash); at != a.at.Addr() || received == 0 || received > spent {
			t.Errorf("the peer is at %v, and the victim received %d bytes for %d sent; want the old address and no amplification", at, received, spent)
		}
	})
}

func TestHandshakeTableIsBounded(t *testing.T) {
	for name, test := range map[string]struct {
		ip    func(i byte) [4]byte
		pause time.Duration
		want  int
	}{
		"one address": {func(byte) [4]byte { return [4]byte{40, 1, 0, 1} }, 0, maxPerSite},
		"one network": {func(i byte) [4]byte { return [4]byte{40, 1, i, 1} }, 100 * ms, maxPerNetwork},
		"many":        {func(i byte) [4]byte { return [4]byte{40, i, 0, 1} }, 0, maxHandshakes},
		"reserved":    {func(i byte) [4]byte { return [4]byte{10, i, 0, 1} }, 0, 0},
	} {
		simulate(t, func(t *testing.T, w *world) {
			a, b := w.start(spec{}), w.start(spec{})
			for i := range test.want + 10 {
				from := netip.AddrPortFrom(netip.AddrFrom4(test.ip(byte(i))), uint16(2000+i))
				w.Inject(udpsim.Packet{From: from, To: b.at, Data: a.firstPacketTo(b, b.listener.retryToken(from, time.Now()))})
				time.Sleep(test.pause)
			}
			sleep(slowHandshakeTimeout + time.Second)
			if got := len(b.listener.pending); got != test.want {
				t.Errorf("%s: %d handshakes, want %d", name, got, test.want)
			}
			a.dial(b.info()) // abandoned handshakes must not keep other peers out
		})
	}
}

func TestBadRouterInfoIsRefused(t *testing.T) {
	for name, edit := range map[string]func(*i2p.RouterInfo){
		"old":        func(ri *i2p.RouterInfo) { ri.Published = time.Now().Add(-2 * time.Hour) },
		"future":     func(ri *i2p.RouterInfo) { ri.Published = time.Now().Add(time.Hour) },
		"network":    func(ri *i2p.RouterInfo) { ri.Options["netId"] = "98" },
		"static key": func(ri *i2p.RouterInfo) { ri.Addresses[0].Options["s"] = ri.Addresses[0].Options["i"] },
		"address":    func(ri *i2p.RouterInfo) { ri.Addresses[0].Options["host"] = "40.0.0.1" },
		"signature":  nil,
	} {
		simulate(t, func(t *testing.T, w *world) {
			at := w.newAddr()
			a, b := w.start(spec{at: at, edit: edit, configure: func(c *Config) { c.Fixed[IPv4] = at }}), w.start(spec{})
			if edit == nil {
				a.current.Store(testkit.Must(i2p.ParseRouterInfo(bytes.Replace(a.info().Bytes(), []byte("0.9.68"), []byte("0.9.69"), 1))))
			}
			if err := a.Connect(t.Context(), b.info()); err == nil || b.Stats().FailedIn != 1 || b.footprint() != 0 {
				t.Errorf("%s: Connect = %v, Stats = %+v; want an error, 1 failure and no state", name, err, b.Stats())
			}
		})
	}
}

func TestWrongClockIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, b := w.start(spec{}), w.start(spec{})
		request := a.firstPacketTo(b, b.listener.retryToken(a.at, time.Now().Add(2*maxSkew)))
		sleep(2 * maxSkew)
		w.Inject(udpsim.Packet{From: a.at, To: b.at, Data: request})
		if sleep(time.Second); b.Stats().Refused != 1 || b.footprint() != 0 {
			t.Errorf("Stats = %+v, want 1 refused and no state", b.Stats())
		}
	})
}

func TestIdentityIsWithheldAtAnotherAddress(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, b := w.start(spec{}), w.start(spec{})
		a.conn.Move(w.newAddr().Addr(), udpsim.Open)
		stop := w.capture()
		if err := a.Connect(t.Context(), b.info()); err != errMoved || bytesTo(b.at, stop()) > 200 {
			t.Errorf("Connect = %v, want errMoved before Session Confirmed", err)
		}
	})
}

func TestReassemblyIsBounded(t *testing.T) {
	var budget reassemblyBudget
	peers, now := make([]reassembly, 50), time.Now()
	for i := range peers {
		r := &peers[i]
		r.budget = &budget
		for id := range uint32(500) {
			r.add(id, fragment{number: 1, data: make([]byte, 1400)}, now)
		}
		if r.used > maxPeerReassembly || budget.used > maxReassembly+len(peers)*minPeerReassembly {
			t.Fatalf("reassembly uses %d bytes for one peer and %d in total, which exceeds a limit", r.used, budget.used)
		}
	}
	honest := reassembly{budget: &budget}
	honest.add(1, fragment{1, true, []byte("b")}, now)
	if got := honest.add(1, fragment{0, false, []byte("a")}, now); string(got) != "ab" {
		t.Errorf("another peer's message = %q, want %q", got, "ab")
	}
	for i := range peers {
		peers[i].expire(now.Add(reassemblyTimeout))
	}
	if budget.used != 0 || budget.abandoned != 50*500 {
		t.Errorf("budget after the timeout = %+v, want none used and 25000 abandoned", budget)
	}
	for number := range 128 {
		if honest.add(2, fragment{number, number == 127, make([]byte, 1400)}, now) != nil {
			t.Error("an oversized message was assembled")
		}
	}
}
