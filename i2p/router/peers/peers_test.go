package peers

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/hoporder"
)

// A world is a Table of fake routers, each in its own network, with a manual clock.
type world struct {
	*Table
	routers []*i2p.RouterInfo
	clock   time.Time
}

func newWorld(t testing.TB, n int, options i2p.Mapping) *world {
	w := &world{clock: time.Now()}
	for i := range n {
		w.routers = append(w.routers, newRouter(t, fmt.Sprintf("%d.%d.0.1", 1+i/256, i%256), options))
	}
	w.Table = New(Config{
		Routers:   func() []*i2p.RouterInfo { return w.routers },
		Reachable: func(*i2p.RouterInfo) bool { return true },
		Now:       func() time.Time { return w.clock },
	})
	return w
}

func newRouter(t testing.TB, host string, more i2p.Mapping) *i2p.RouterInfo {
	keys, err := i2p.GenerateRouterKeys()
	if err != nil {
		t.Fatal(err)
	}
	options := i2p.Mapping{"caps": "XR", "router.version": "0.9.66"}
	for k, v := range more {
		options[k] = v
	}
	ri, err := i2p.SignRouterInfo(i2p.RouterInfo{Published: time.Now(), Options: options,
		Addresses: []i2p.RouterAddress{{Style: "NTCP2", Options: i2p.Mapping{"host": host, "port": "1"}}}}, keys)
	if err != nil {
		t.Fatal(err)
	}
	return ri
}

func choose(t testing.TB, w *world, r Request) []i2p.Hash {
	t.Helper()
	hops, err := w.Choose(r)
	if err != nil {
		t.Fatal(err)
	}
	var list []i2p.Hash
	for _, ri := range hops {
		list = append(list, ri.Hash())
	}
	return list
}

// TestPlaces checks that, over many tunnels of a pool, no peer takes more than one position, and
// that only a few peers are neighbours. Another pool must have other neighbours.
func TestPlaces(t *testing.T) {
	w := newWorld(t, 400, nil)
	places := func(key byte) (near, middle, far map[i2p.Hash]bool) {
		near, middle, far = map[i2p.Hash]bool{}, map[i2p.Hash]bool{}, map[i2p.Hash]bool{}
		for range 300 {
			hops := choose(t, w, Request{Length: 3, Key: [32]byte{key}})
			near[hops[0]], middle[hops[1]], far[hops[2]] = true, true, true
		}
		return near, middle, far
	}
	near, middle, far := places(1)
	for hash := range near {
		if middle[hash] || far[hash] {
			t.Fatal("a peer takes two positions in a pool's tunnels")
		}
	}
	for hash := range far {
		if middle[hash] {
			t.Fatal("a peer takes two positions in a pool's tunnels")
		}
	}
	if len(near) > maxFast/2 {
		t.Errorf("%d peers are neighbours, want at most half of %d fast ones", len(near), maxFast)
	}
	other, _, _ := places(2)
	same := 0
	for hash := range other {
		if near[hash] {
			same++
		}
	}
	if same == len(other) {
		t.Error("two pools have the same neighbours")
	}
}

// TestListedEnds checks that the gateways in a LeaseSet are drawn from nearly all peers, but are
// never neighbours in another tunnel.
func TestListedEnds(t *testing.T) {
	for _, length := range []int{2, 3} {
		w := newWorld(t, 400, nil)
		near, far := map[i2p.Hash]bool{}, map[i2p.Hash]bool{}
		for range 2000 {
			hops := choose(t, w, Request{Length: length, Key: [32]byte{1}, Listed: true})
			near[hops[0]], far[hops[length-1]] = true, true
		}
		for hash := range near {
			if far[hash] {
				t.Fatalf("%d hops: a gateway is the neighbour in another tunnel", length)
			}
		}
		// The number of neighbours is binomial, so any bound on it fails for some identities.
		for hash := range near {
			if !slices.Contains(w.Fast(), hash) || !(hoporder.Key{1}).Allows(hash, 0, length) {
				t.Errorf("%d hops: neighbour %v, want only fast peers of the first position's quarter", length, hash)
			}
		}
		if len(far) < 250 {
			t.Errorf("%d hops: %d gateways of 400 peers, want at least 250", length, len(far))
		}
	}
}

func TestRelated(t *testing.T) {
	w := newWorld(t, 4, nil)
	w.routers = append(w.routers, newRouter(t, "1.0.99.1", nil)) // in the same /16 as the first
	for range 200 {
		hops, err := w.Choose(Request{Length: 4})
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(hops, w.routers[0]) && slices.Contains(hops, w.routers[4]) {
			t.Fatal("a tunnel has two hops in one /16")
		}
	}
	w = newWorld(t, 3, i2p.Mapping{"family": "one"})
	if hops, err := w.Choose(Request{Length: 3}); err != nil || len(hops) != 3 {
		t.Errorf("Choose with only one family = %d hops, %v; want the rules relaxed and 3 hops", len(hops), err)
	}
}

func TestEligible(t *testing.T) {
	for _, row := range []struct {
		options i2p.Mapping
		want    bool
	}{
		{i2p.Mapping{}, true},
		{i2p.Mapping{"caps": "XfR"}, true},
		{i2p.Mapping{"caps": "XRG"}, false},
		{i2p.Mapping{"caps": "LU"}, false},
		{i2p.Mapping{"router.version": "0.9.50"}, false},
		{i2p.Mapping{"router.version": "0.9.100"}, true},
		{i2p.Mapping{"router.version": "x"}, false},
	} {
		if got := eligible(newRouter(t, "1.2.3.4", row.options), false); got != row.want {
			t.Errorf("eligible with options %v = %v, want %v", row.options, got, row.want)
		}
	}
}

// TestFailures checks that peers that decline or are unreachable are excluded for a while, and are
// used again if there are no better ones. Siblings are never used.
func TestFailures(t *testing.T) {
	w := newWorld(t, 30, nil)
	bad, gone, sibling := w.routers[0].Hash(), w.routers[1].Hash(), w.routers[2].Hash()
	w.Declined(bad)
	w.Unreachable(gone)
	w.Exclude(sibling)
	fast := w.Fast()
	for _, hash := range []i2p.Hash{bad, gone, sibling} {
		if slices.Contains(fast, hash) {
			t.Errorf("%v is still in the fast tier", hash)
		}
	}
	w.clock = w.clock.Add(10 * time.Minute)
	w.routers = w.routers[:3]
	w.tiers.builtAt = time.Time{}
	if fast = w.Fast(); !slices.Contains(fast, bad) || !slices.Contains(fast, gone) || slices.Contains(fast, sibling) {
		t.Errorf("%d fast peers, want both that failed long ago, and not the sibling", len(fast))
	}
	if _, err := w.Choose(Request{Length: 3}); !errors.Is(err, ErrTooFew) {
		t.Errorf("Choose of 3 hops from 2 usable peers = %v, want ErrTooFew", err)
	}
}

// TestFailuresAreCheap checks that failures do not cause a rescan of all routers, of which there
// are thousands.
func TestFailuresAreCheap(t *testing.T) {
	w := newWorld(t, 200, nil)
	scans := 0
	w.config.Routers = func() []*i2p.RouterInfo { scans++; return w.routers }
	for range 60 {
		hops := choose(t, w, Request{Length: 3})
		w.Declined(hops[0])
		if slices.Contains(choose(t, w, Request{Length: 3}), hops[0]) {
			t.Fatal("a peer that has just declined is chosen again")
		}
	}
	if scans > 5 {
		t.Errorf("scanned all routers %d times for 60 failures, want at most 5", scans)
	}
}

// TestFirstPeers checks that a router that knew no peers can build tunnels as soon as it learns of
// some.
func TestFirstPeers(t *testing.T) {
	w := newWorld(t, 30, nil)
	all := w.routers
	w.routers = nil
	if _, err := w.Choose(Request{Length: 2}); !errors.Is(err, ErrTooFew) {
		t.Errorf("Choose without peers = %v, want ErrTooFew", err)
	}
	w.routers = all
	w.clock = w.clock.Add(time.Second)
	if _, err := w.Choose(Request{Length: 2}); err != nil {
		t.Error(err)
	}
}

// TestTiers checks that quick and reliable peers form the fast tier.
func TestTiers(t *testing.T) {
	w := newWorld(t, 100, nil)
	for i, ri := range w.routers {
		for range 5 {
			w.Accepted([]i2p.Hash{ri.Hash()}, time.Duration(i+1)*20*time.Millisecond)
		}
	}
	w.tiers.builtAt = time.Time{}
	fast := w.Fast()
	if !slices.Contains(fast, w.routers[0].Hash()) || slices.Contains(fast, w.routers[99].Hash()) {
		t.Error("the fast tier lacks the quickest peer or contains the slowest")
	}
}

func TestShare(t *testing.T) {
	w := newWorld(t, 100, nil)
	used := w.Fast()[0]
	for range 200 {
		if slices.Contains(choose(t, w, Request{Length: 3, Tunnels: 6, Used: map[i2p.Hash]int{used: 3}}), used) {
			t.Fatal("a peer takes part in more than a third of the tunnels")
		}
	}
}

func TestProfilesAreKept(t *testing.T) {
	w := newWorld(t, 3, nil)
	w.Accepted([]i2p.Hash{w.routers[0].Hash()}, time.Second)
	file := filepath.Join(t.TempDir(), "peers.json")
	if err := w.Load(file); err != nil {
		t.Errorf("Load without a file = %v, want nil", err)
	}
	if err := w.Save(file); err != nil {
		t.Fatal(err)
	}
	again := New(w.config)
	if err := again.Load(file); err != nil || again.profiles[w.routers[0].Hash()].Latency != time.Second {
		t.Errorf("loaded profiles = %v, %v; want the saved latency", again.profiles, err)
	}
}

// BenchmarkChoose measures choosing among 10,000 routers, both repeatedly and after a failure,
// which rebuilds the tiers.
func BenchmarkChoose(b *testing.B) {
	w := newWorld(b, 10_000, nil)
	b.Run("again", func(b *testing.B) {
		for b.Loop() {
			choose(b, w, Request{Length: 3})
		}
	})
	b.Run("failure", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			w.Declined(w.routers[i%len(w.routers)].Hash())
			choose(b, w, Request{Length: 3})
		}
	})
}

func TestOutdatedPeersAreNoHopsOnThePublicNetwork(t *testing.T) {
	for version, want := range map[string]bool{"0.9.61": false, "0.9.62": true} {
		w := newWorld(t, 3, i2p.Mapping{"router.version": version})
		w.config.Strict = true
		if _, err := w.Choose(Request{Length: 1}); (err == nil) != want {
			t.Errorf("Choose among routers of version %s = %v, want success = %v", version, err, want)
		}
	}
}

// TestRulesApplyToTheEdge checks that no hop shares the edge's network or family, and that the
// first hop and the edge can connect to each other.
func TestRulesApplyToTheEdge(t *testing.T) {
	w := newWorld(t, 60, nil)
	edge := newRouter(t, "1.7.9.9", i2p.Mapping{"family": "ours"})
	relative := newRouter(t, "9.9.0.1", i2p.Mapping{"family": "ours"})
	w.routers = append(w.routers, edge, relative)
	for range 500 {
		for _, hop := range choose(t, w, Request{Length: 3, Exploratory: true, Edge: edge}) {
			if hop == edge.Hash() || hop == relative.Hash() || hop == w.routers[7].Hash() {
				t.Fatalf("hop %v is the edge, or in its family or /16; want an unrelated router", hop)
			}
		}
	}
	// A firewalled edge is reachable only over SSU2, which these peers do not have.
	firewalled := &i2p.RouterInfo{Addresses: []i2p.RouterAddress{{Style: "NTCP2", Options: i2p.Mapping{"caps": "4"}}, {Style: "SSU2", Options: i2p.Mapping{"caps": "4"}}}, Identity: edge.Identity}
	for _, inbound := range []bool{false, true} {
		if _, err := w.Choose(Request{Length: 3, Edge: firewalled, Inbound: inbound}); (err != nil) != inbound {
			t.Errorf("Choose for a firewalled edge with Inbound = %v: %v, want an error only for inbound tunnels", inbound, err)
		}
	}
}
