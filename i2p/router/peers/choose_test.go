package peers

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// add adds n routers whose hosts follow format, and returns their hashes.
func (w *world) add(t testing.TB, n int, format, caps string) (added []i2p.Hash) {
	for i := range n {
		ri := newRouter(t, fmt.Sprintf(format, i), i2p.Mapping{"caps": caps})
		w.routers, added = append(w.routers, ri), append(added, ri.Hash())
	}
	return added
}

// TestUnsuitableHops checks that routers that the other hops cannot reach, or that claim to be
// slow, are not chosen.
func TestUnsuitableHops(t *testing.T) {
	w := newWorld(t, 100, nil)
	w.config.Reachable = func(ri *i2p.RouterInfo) bool { return !strings.Contains(ri.Addresses[0].Options["host"], ":") }
	unsuitable := map[string][]i2p.Hash{
		"IPv6 only": w.add(t, 20, "2a00:%d::1", "XR"), "Yggdrasil": w.add(t, 20, "201:%d::1", "XR"),
		"class L": w.add(t, 50, "50.%d.0.1", "LR"), "congested": w.add(t, 50, "51.%d.0.1", "XRD"),
	}
	for i := range 500 {
		for _, hop := range choose(t, w, Request{Length: 2 + i%3, Listed: i%2 == 0, Key: [32]byte{byte(i)}}) {
			for kind, routers := range unsuitable {
				if slices.Contains(routers, hop) {
					t.Fatalf("chose a hop that is %s", kind)
				}
			}
		}
	}
	choose(t, newWorld(t, 10, i2p.Mapping{"caps": "LR"}), Request{Length: 3}) // slow routers are chosen if there are no others
}

// TestUncheckedAddress checks that an SSU2 address does not count with SSU2 off, since no
// connection would verify it.
func TestUncheckedAddress(t *testing.T) {
	ri := newRouter(t, "1.2.3.4", nil)
	ri.Addresses[0].Style = "SSU2"
	if eligible(ri, false) || !eligible(ri, true) {
		t.Error("eligible gave the wrong result for a router with only an SSU2 address, want true only when SSU2 is enabled")
	}
}

// TestClaimedNetwork checks that a peer's network is the one that it connects from, not one that it
// claims in an address that was never dialed.
func TestClaimedNetwork(t *testing.T) {
	w := newWorld(t, 4, nil)
	for _, ri := range w.routers {
		ri.Addresses[0].Style = "SSU2"
	}
	liar, honest := w.routers[1].Hash(), w.routers[2].Hash()
	from := map[i2p.Hash]netip.Addr{liar: netip.MustParseAddr("99.1.0.1"), honest: netip.MustParseAddr("1.2.7.7")}
	w.config.SSU2, w.config.Remote = true, func(h i2p.Hash) (netip.Addr, bool) { return from[h], from[h].IsValid() }
	if fast := w.Fast(); len(fast) != 3 || slices.Contains(fast, liar) {
		t.Errorf("%d fast peers, liar included: %v; want 3 without the liar", len(fast), slices.Contains(fast, liar))
	}
}

func TestProvenPeersComeFirst(t *testing.T) {
	w := newWorld(t, 300, nil)
	proven := w.add(t, maxFast, "50.%d.0.1", "OR")
	w.Accepted(proven, maxFast*2*time.Second)
	if fast := w.Fast(); len(fast) != maxFast || slices.ContainsFunc(fast, func(h i2p.Hash) bool { return !slices.Contains(proven, h) }) {
		t.Error("an untried peer ranks before one that accepted a slow build")
	}
}

// TestOneNetwork checks that many identities in one network are rarely chosen, however well they
// perform.
func TestOneNetwork(t *testing.T) {
	for identities, wantFast := range map[int]int{5: 1, 200: 0} {
		w := newWorld(t, 200, nil)
		w.config.Strict = true
		crowd := w.add(t, identities, "99.1.%d.1", "XR")
		w.Accepted(crowd, time.Second)
		count := func(hops []i2p.Hash) int {
			return len(slices.DeleteFunc(slices.Clone(hops), func(h i2p.Hash) bool { return !slices.Contains(crowd, h) }))
		}
		neighbours, gateways := 0, 0
		for i := range 2000 {
			hops := choose(t, w, Request{Length: 3, Listed: true, Key: [32]byte{byte(i), byte(i >> 8)}})
			if neighbours, gateways = neighbours+count(hops[:1]), gateways+count(hops[2:]); count(hops) > 1 {
				t.Fatal("a tunnel has two hops in one network")
			}
		}
		if count(w.Fast()) != wantFast || neighbours > 100*wantFast || gateways > 60 {
			t.Errorf("%d identities: %d fast, neighbour in %d and gateway in %d of 2000 tunnels; want them rarely chosen", identities, count(w.Fast()), neighbours, gateways)
		}
	}
}

func TestStrictNeverRelaxes(t *testing.T) {
	oneNetwork := newWorld(t, 0, nil)
	oneNetwork.add(t, 50, "99.1.%d.1", "XR")
	for _, w := range []*world{oneNetwork, newWorld(t, 50, i2p.Mapping{"family": "one"})} {
		choose(t, w, Request{Length: 3})
		w.config.Strict = true
		w.Reload()
		if _, err := w.Choose(Request{Length: 3}); !errors.Is(err, ErrTooFew) {
			t.Errorf("strict Choose among related routers = %v, want ErrTooFew", err)
		}
	}
}

// TestForgive checks that peers are tried again when all have failed, and that unconfirmed failures
// can be undone.
func TestForgive(t *testing.T) {
	w := newWorld(t, 0, nil)
	all := w.add(t, 10, "50.%d.0.1", "XR")
	w.Accepted(all, time.Second)
	w.Unreachable(all[0])
	w.clock = w.clock.Add(time.Second)
	for _, h := range all[1:] {
		w.Unreachable(h)
	}
	w.Confirm(w.clock)
	choose(t, w, Request{Length: 3})
	w.Forgive()
	if fast := w.Fast(); len(fast) != 9 || slices.Contains(fast, all[0]) || !w.Proven(all[1]) {
		t.Errorf("%d fast peers, want all but the one whose failure was confirmed", len(fast))
	}
}

func TestProfilesAge(t *testing.T) {
	w, refuser := newWorld(t, 0, nil), i2p.Hash{1}
	for range 10 {
		w.Declined(refuser)
	}
	if p := w.profiles[refuser]; p.usable(w.clock.Add(time.Hour)) || !p.usable(w.clock.Add(3*time.Hour)) {
		t.Error("a peer with ten refusals is usable after 1h or unusable after 3h, want its exclusion to end in between")
	}
	w.clock = w.clock.Add(profileLifetime)
	if w.Declined(i2p.Hash{2}); w.profiles[refuser] != nil {
		t.Error("an expired profile is still in memory")
	}
}

func TestSlowPeersLeaveTheFastTier(t *testing.T) {
	w := newWorld(t, 0, nil)
	w.Accepted(w.add(t, 30, "50.%d.0.1", "XR"), 3*time.Second)
	slow := w.Fast()[:3]
	if w.Slow(slow, 4*time.Second); slices.Contains(w.Fast(), slow[0]) {
		t.Error("a hop of a congested tunnel is still fast")
	}
}

// TestSmallNetworkAvoidsSilentPeer tries enough keys that, for some, the peer is alone in its quarter.
func TestSmallNetworkAvoidsSilentPeer(t *testing.T) {
	w := newWorld(t, 6, nil)
	silent := w.routers[0].Hash()
	uses := func() (tunnels int) {
		for key := range byte(200) {
			if slices.Contains(choose(t, w, Request{Length: 3, Key: [32]byte{key}}), silent) {
				tunnels++
			}
		}
		return tunnels
	}

	w.Silent([]i2p.Hash{silent})
	if got := uses(); got > 0 {
		t.Errorf("%d tunnels have the silent peer, want none", got)
	}
	w.clock = w.clock.Add(silentPenalty + time.Second)
	if uses() == 0 {
		t.Error("no tunnel has the peer after its penalty has ended")
	}
	for _, ri := range w.routers {
		w.Silent([]i2p.Hash{ri.Hash()})
	}
	if uses() == 0 {
		t.Error("no tunnel has the peer, although all others are silent too")
	}
}
