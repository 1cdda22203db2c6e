package peers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/internal/traits"
)

const (
	minFast     = 12
	maxFast     = 40
	maxReliable = 100

	// A network has at most usablePerNetwork usable peers, and one reliable peer. A crowded network
	// has no reliable peer and never provides our neighbour: a pool has about ten neighbours, so a
	// single neighbour would see a tenth of the pool's tunnels.
	usablePerNetwork = 2

	// The tiers are rebuilt after tiersLifetime, or after shortLifetime while there are few peers.
	tiersLifetime = 30 * time.Second
	shortLifetime = 200 * time.Millisecond

	// A peer whose RouterInfo is older than staleAge has probably left or moved.
	staleAge = 27 * time.Hour
)

// A peer is an eligible router with its parsed claims. It is immutable.
type peer struct {
	traits.Addresses
	info      *i2p.RouterInfo
	hash      i2p.Hash
	bandwidth int // index into bandwidthClasses
	// slow peers claim little bandwidth or moderate congestion. Like i2pd, we keep them out of the
	// tunnels of Destinations.
	slow bool
	// outdated peers are older than 0.9.62, through which the specification builds no tunnels.
	outdated bool
}

const bandwidthClasses = "KLMNOPX"

// newPeer returns nil if the router is not eligible.
func newPeer(ri *i2p.RouterInfo, ssu2 bool) *peer {
	if !eligible(ri, ssu2) {
		return nil
	}
	caps := ri.Options["caps"]
	return &peer{
		Addresses: traits.Of(ri),
		info:      ri,
		hash:      ri.Hash(),
		bandwidth: strings.LastIndexAny(bandwidthClasses, caps),
		slow:      !strings.ContainsAny(caps, "OPX") || strings.Contains(caps, "D"),
		outdated:  !traits.VersionAtLeast(ri, 0, 9, 62),
	}
}

// eligible reports whether a router's RouterInfo qualifies it as a hop. It needs an X25519 key,
// support for short build records, no severe congestion flag, and an address for a transport over
// which we can check it.
func eligible(ri *i2p.RouterInfo, ssu2 bool) bool {
	if _, ok := ri.Identity.EncryptionKey(); !ok || strings.ContainsAny(ri.Options["caps"], "KUHEG") {
		return false
	}
	open := traits.Of(ri).Transports
	return traits.VersionAtLeast(ri, 0, 9, 57) && (open&traits.NTCP2 != 0 || (ssu2 && open != 0))
}

// tiers are the peers to choose from. Slices are replaced, never changed.
type tiers struct {
	builtAt  time.Time
	fast     []*peer // for Destinations; a subset of reliable
	reliable []*peer // for exploratory tunnels; a subset of usable
	usable   []*peer // for listed gateways, in random order
	spare    []*peer // slow, stale or (unless Config.Strict) over the limit of their network
	failed   []*peer // penalized for a recent failure: the last resort
	census   traits.Census
}

func (t *tiers) outdated(now time.Time) bool {
	lifetime := tiersLifetime
	if len(t.fast) < minFast {
		lifetime = shortLifetime
	}
	return t.builtAt.IsZero() || now.Sub(t.builtAt) >= lifetime
}

// drop removes a peer that failed. Rebuilding the tiers from thousands of routers after each
// failure would cost too much.
func (t *tiers) drop(router i2p.Hash) {
	for _, tier := range []*[]*peer{&t.fast, &t.reliable, &t.usable, &t.spare} {
		if i := slices.IndexFunc(*tier, func(p *peer) bool { return p.hash == router }); i >= 0 {
			*tier = slices.Concat((*tier)[:i], (*tier)[i+1:])
		}
	}
	if len(t.fast) < minFast {
		t.builtAt = time.Time{}
	}
}

// A rankedPeer pairs a peer with its current measurements.
type rankedPeer struct {
	*peer
	profile  *profile
	capacity float64
	cost     float64
	age      time.Duration // age of the peer's RouterInfo, in whole hours
}

// rankLocked returns the eligible peers, the most likely to accept a tunnel first.
func (t *Table) rankLocked(now time.Time) []*rankedPeer {
	routers := t.config.Routers()
	parsed := make(map[*i2p.RouterInfo]*peer, len(routers))
	var all []*rankedPeer
	for _, ri := range routers {
		p, ok := t.parsed[ri]
		if !ok {
			p = newPeer(ri, t.config.SSU2)
		}
		if parsed[ri] = p; p != nil && !t.siblings[p.hash] && !t.misplaced(p) && !(p.outdated && t.config.Strict) {
			profile := t.profiles[p.hash]
			all = append(all, &rankedPeer{p, profile, profile.capacity(now), profile.cost(now), now.Sub(ri.Published).Truncate(time.Hour)})
		}
	}
	t.parsed = parsed
	shuffle(all, t.config.IntN)
	slices.SortFunc(all, func(a, b *rankedPeer) int {
		return cmp.Or(cmp.Compare(b.capacity, a.capacity), cmp.Compare(a.cost, b.cost), cmp.Compare(a.age, b.age), cmp.Compare(b.bandwidth, a.bandwidth))
	})
	return all
}

// misplaced reports whether a peer is connected from a network that it does not publish, which
// would evade the per-network limits. The NTCP2 handshake already rejects such a peer if it
// publishes an NTCP2 address.
func (t *Table) misplaced(p *peer) bool {
	if p.Transports&traits.NTCP2 != 0 || t.config.Remote == nil {
		return false
	}
	remote, connected := t.config.Remote(p.hash)
	return connected && !slices.Contains(p.Networks, traits.Network(remote))
}

func (t *Table) tiersLocked() tiers {
	now := t.now()
	if !t.tiers.outdated(now) {
		return t.tiers
	}
	all := t.rankLocked(now)
	next := tiers{builtAt: now, census: make(traits.Census, len(all))}
	fresh, notSlow := 0, 0
	for _, r := range all {
		next.census.Add(r.Addresses, 1)
		if !r.slow {
			notSlow++
			if r.age <= staleAge {
				fresh++
			}
		}
	}
	var reliable, reserve, declined []*rankedPeer
	taken := make(traits.Census, len(all))
	failed := traits.Census{}
	for _, r := range all {
		slow := r.slow && notSlow > 0
		if !r.profile.usable(now) {
			if failed.Add(r.Addresses, 1); !t.config.Strict || failed.Max(r.Addresses) <= usablePerNetwork {
				next.failed = append(next.failed, r.peer)
			}
			if !slow && !r.profile.mayBeGone(now) {
				declined = append(declined, r)
			}
			continue
		}
		taken.Add(r.Addresses, 1)
		switch rank := taken.Max(r.Addresses); {
		case rank > usablePerNetwork && t.config.Strict:
		case slow, r.age > staleAge && fresh >= minFast && !r.profile.proven(now):
			next.spare = append(next.spare, r.peer)
		case rank > usablePerNetwork:
			next.spare = append(next.spare, r.peer)
			reserve = append(reserve, r)
		case rank > 1 || next.census.Crowded(r.Addresses) || len(reliable) == maxReliable:
			next.usable = append(next.usable, r.peer)
			reserve = append(reserve, r)
		default:
			next.usable = append(next.usable, r.peer)
			reliable = append(reliable, r)
		}
	}
	if !t.config.Strict && len(reliable) < minFast { // a small network needs all peers that answer
		slices.SortStableFunc(declined, func(a, b *rankedPeer) int { return a.profile.Declined.Compare(b.profile.Declined) })
		reserve = append(reserve, declined...)
		for _, r := range reserve[:min(len(reserve), minFast-len(reliable))] {
			if reliable = append(reliable, r); !slices.Contains(next.usable, r.peer) {
				next.usable = append(next.usable, r.peer)
			}
		}
	}
	shuffle(next.usable, t.config.IntN)
	shuffle(next.spare, t.config.IntN)
	slices.SortStableFunc(reliable, func(a, b *rankedPeer) int { return cmp.Compare(a.cost, b.cost) })
	for _, r := range reliable {
		next.reliable = append(next.reliable, r.peer)
	}
	next.fast = next.reliable[:min(max(minFast, len(reliable)/2), maxFast, len(reliable))]
	t.tiers = next
	return next
}

// shuffle is like rand.Shuffle, but takes its random numbers from intN.
func shuffle[E any](all []E, intN func(int) int) {
	for i := len(all) - 1; i > 0; i-- {
		j := intN(i + 1)
		all[i], all[j] = all[j], all[i]
	}
}
