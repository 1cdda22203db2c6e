package ssu2

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit/udpsim"
)

// startIntroducers starts n routers that can act as introducers or as Bob in a peer test. Each
// keeps a session with its own tester.
func (w *world) startIntroducers(n int) (nodes []*node, infos []*i2p.RouterInfo) {
	for range n {
		bob, charlie := w.start(spec{}), w.start(spec{})
		charlie.dial(bob.info())
		charlie.withSession(bob.hash, func(s *session) {
			s.introducerUntil, s.keepAliveDue = time.Now().Add(10*time.Minute), time.Now()
			s.schedule()
		})
		nodes, infos = append(nodes, bob), append(infos, bob.info())
	}
	return nodes, infos
}

func TestSurvey(t *testing.T) {
	bothFamilies(t, func(t *testing.T, w *world) {
		_, helpers := w.startIntroducers(5)
		for firewall, want := range map[udpsim.Firewall]State{udpsim.Open: Reachable, udpsim.Stateful: Firewalled, udpsim.Symmetric: Firewalled} {
			n := w.start(spec{hidden: true, firewall: firewall, helpers: helpers})
			sleep(10 * time.Second)
			if r := n.Reachability(w.family); r.State != want || r.External != n.at || r.Symmetric != (firewall == udpsim.Symmetric) || len(r.Introducers) != 3 || len(n.Peers()) != 3 {
				t.Errorf("firewall %d: Reachability = %+v, want state %v, address %v and 3 introducers", firewall, r, want, n.at)
			}
		}
	})
}

func TestKnownTesterProvesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		alice, bob, charlie := w.start(spec{hidden: true, firewall: udpsim.Stateful}), w.start(spec{}), w.start(spec{})
		bob.dial(charlie.info())
		alice.dial(charlie.info())
		alice.Reset() // the firewall stays open for Charlie
		sleep(10 * time.Second)
		if got := alice.test(alice.dial(bob.info()), alice.at); got != Untested || charlie.Counters().Tested != 1 {
			t.Errorf("peer test = %v, Charlie's counters = %+v; want Untested and 1 test", got, charlie.Counters())
		}
	})
}

// TestAddressNeedsIndependentPeers makes many routers in two networks see the node at a false
// address. The node must accept an address only from enough independent peers.
func TestAddressNeedsIndependentPeers(t *testing.T) {
	for _, honest := range []int{0, 2, 3} {
		simulate(t, func(t *testing.T, w *world) {
			_, helpers := w.startIntroducers(honest)
			for i := range byte(12) {
				helpers = append(helpers, w.start(spec{at: netip.AddrPortFrom(netip.AddrFrom4([4]byte{40, i % 2, i, 1}), 9000)}).info())
			}
			actual, claimed := w.newAddr(), w.newAddr()
			w.SetFilter(func(p udpsim.Packet) bool {
				switch {
				case p.From == actual && p.To.Addr().As4()[0] == 40:
					p.From = claimed
				case p.To == claimed:
					p.To = actual
				default:
					return true
				}
				go w.Inject(p)
				return false
			})
			n := w.start(spec{at: actual, hidden: true, helpers: helpers})
			sleep(time.Minute)
			if got := n.Reachability(IPv4).External; got == claimed || (got == actual) != (honest == 3) {
				t.Errorf("with %d honest peers the external address is %v, want the real one only with 3, and never the false one", honest, got)
			}
		})
	}
}

func TestIntroduction(t *testing.T) {
	bothFamilies(t, func(t *testing.T, w *world) {
		_, helpers := w.startIntroducers(3)
		for name, pair := range map[string][2]spec{
			"open to firewalled": {{}, {firewall: udpsim.Stateful}},
			"open to symmetric":  {{}, {firewall: udpsim.Symmetric}},
			"both firewalled":    {{hidden: true, firewall: udpsim.Stateful}, {firewall: udpsim.Stateful}},
			"outbound only":      {{hidden: true, configure: func(c *Config) { c.OutboundOnly = true }}, {firewall: udpsim.Stateful}},
			"large RouterInfo":   {{edit: padInfo(2000)}, {firewall: udpsim.Stateful}},
		} {
			pair[1].hidden, pair[1].helpers = true, helpers
			alice, charlie := w.start(pair[0]), w.start(pair[1])
			sleep(4 * time.Minute) // longer than an idle session or a pinhole lasts
			if err := alice.Connect(t.Context(), charlie.info()); err != nil || alice.Counters().Introduced != 1 {
				t.Fatalf("%s: Connect = %v, want success through 1 introduction", name, err)
			}
			checkDelivery(alice, charlie)
			alice.Close()
			charlie.Close()
		}
	})
}

func TestIntroducersAreReplaced(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		nodes, helpers := w.startIntroducers(5)
		charlie := w.start(spec{hidden: true, firewall: udpsim.Stateful, helpers: helpers})
		sleep(time.Minute)
		old, lost := charlie.info(), charlie.Reachability(IPv4).Introducers[0].Router
		nodes[slices.IndexFunc(nodes, func(n *node) bool { return n.hash == lost })].conn.Move(w.newAddr().Addr(), udpsim.Stateful)
		w.start(spec{}).dial(old) // succeeds through the other introducers
		for _, wait := range []time.Duration{20 * time.Minute, 65 * time.Minute} {
			sleep(wait)
			all := addressOf(charlie.info(), IPv4).introducers
			if len(all) < 2 || slices.ContainsFunc(all, func(in Introducer) bool { return in.Router == lost }) {
				t.Errorf("introducers after another %v = %v, want at least 2 without the lost one", wait, all)
			}
			w.start(spec{}).dial(charlie.info())
		}
		if !Lapsed(old) || Lapsed(charlie.info()) {
			t.Error("Lapsed is false for the first RouterInfo or true for the current one, want true only for the first")
		}
	})
}

func TestAddressChangeBehindNAT(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		_, helpers := w.startIntroducers(5)
		charlie := w.start(spec{hidden: true, firewall: udpsim.Stateful, helpers: helpers})
		sleep(time.Minute)
		moved := w.newAddr()
		charlie.conn.Move(moved.Addr(), udpsim.Stateful)
		noticed := false
		for range 4500 {
			sleep(10 * time.Millisecond)
			noticed = noticed || charlie.Moving()
		}
		if !noticed || charlie.Moving() {
			t.Errorf("Moving was seen = %v, and is now %v; want true only during the change", noticed, charlie.Moving())
		}
		if r := charlie.Reachability(IPv4); r.External != moved {
			t.Errorf("Reachability = %+v, want external address %v", r, moved)
		}
		w.start(spec{}).dial(charlie.info())
	})
}

// TestOutboundOnlyStaysSilent checks that neither a stranger that guesses the address nor a
// connected peer can make the node send to an address that it has not dialed.
func TestOutboundOnlyStaysSilent(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		_, helpers := w.startIntroducers(3)
		n := w.start(spec{hidden: true, helpers: helpers, configure: func(c *Config) { c.OutboundOnly = true }})
		alice, bob := w.start(spec{}), w.start(spec{})
		stop := w.capture()
		n.dial(bob.info())
		for _, token := range []uint64{0, 1, n.listener.retryToken(alice.at, time.Now())} {
			alice.post(n.at, alice.firstPacketTo(n, token))
		}
		sendRequests(alice, bob, n, alice.at)
		sleep(2 * time.Hour)
		for _, p := range stop() {
			if p.From == n.at && p.To != bob.at {
				t.Errorf("the node sent a packet to %v, which it has not dialed", p.To)
			}
		}
		if c := n.Counters(); c.Declined != 2 || c.Invalid != 3 || len(n.Reachability(IPv4).Introducers) != 0 {
			t.Errorf("Counters = %+v, want 2 declined, 3 invalid and no introducers", c)
		}
	})
}

// sendRequests makes bob send charlie validly signed requests for a hole punch and a peer test,
// both aimed at the address to.
func sendRequests(alice, bob, charlie *node, to netip.AddrPort) {
	p, _ := bob.partyOf(charlie.hash)
	keys := alice.cfg.Router
	p.send(alice.info(), appendBlock(nil, blockRelayIntro, []byte{0}, alice.hash[:], relayRequest.sign(keys, relayRequest.fields(uint32(randomID()), to), bob.hash, charlie.hash)))
	p.send(alice.info(), testBlock(2, codeAccepted, alice.hash[:], peerTest.sign(keys, peerTest.fields(uint32(randomID()), to), bob.hash)))
}

func TestHelpersDoNotAmplify(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		alice, bob, charlie, victim := w.start(spec{}), w.start(spec{}), w.start(spec{}), w.newAddr()
		charlie.dial(bob.info())
		charlie.withSession(bob.hash, func(s *session) { s.introducerUntil = time.Now().Add(time.Hour) })
		stop := w.capture()
		if alice.test(alice.dial(bob.info()), victim); bytesTo(victim, stop()) != 0 {
			t.Error("Bob arranged a test of an address other than Alice's")
		}
		for to, allowed := range map[netip.AddrPort]bool{victim: true, netip.AddrPortFrom(victim.Addr(), 53): false, netip.MustParseAddrPort("10.0.0.1:9000"): false} {
			stop := w.capture()
			sendRequests(alice, bob, charlie, to)
			sleep(30 * time.Second)
			packets := stop()
			if got, spent := bytesTo(to, packets), bytesTo(charlie.at, packets); got > spent || (got > 0) != allowed {
				t.Errorf("%v received %d bytes for requests of %d bytes; want no amplification, and any bytes: %v", to, got, spent, allowed)
			}
		}
	})
}
