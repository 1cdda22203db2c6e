package netsim

import (
	"encoding/binary"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/testkit"
)

// These constants model the behaviour of stock floodfills.
const (
	// A new entry is flooded to the floodfills closest to its routing key. Shortly before midnight
	// it is also flooded to those closest to the next day's routing key.
	copies, copiesForTomorrow = 3, 2
	handover                  = 10 * time.Minute
	// listedFor is how long floodfills keep listing a router after it has stopped.
	listedFor = time.Hour
	// A floodfill knows these percentages of the other floodfills and of all other routers.
	knownFloodfills, knownRouters = 90, 30
)

type leaseSet struct {
	*i2p.LeaseSet2 // only the dates, if it is encrypted
	kind           i2p.StoreType
	signed         []byte
}

func (p *peer) listed() bool { return time.Since(p.lastSeen(time.Now())) < listedFor }

// servesNetDBLocked reports whether p is a floodfill that answers now.
func (p *peer) servesNetDBLocked() bool {
	return p.floodfill && p.running() && !p.inSample(2, p.n.silent)
}

// inSample reports whether p is in a fixed pseudorandom sample of the given percentage.
func (p *peer) inSample(sample, percent uint64) bool {
	return (p.position^sample)*0x9e3779b97f4a7c15>>32%100 < percent
}

// knows reports whether floodfill p has another peer's RouterInfo.
func (p *peer) knows(other *peer) bool {
	switch {
	case p == other || !other.listed():
		return false
	case p.crowd:
		return other.crowd
	case other.floodfill:
		return other.inSample(p.position, knownFloodfills)
	}
	return other.inSample(p.position, knownRouters)
}

// closestLocked returns the floodfills that pass the filter and are closest to key on the given day.
func (n *Network) closestLocked(key i2p.Hash, day time.Time, count int, filter func(*peer) bool) (closest []*peer) {
	routingKey := netdb.RoutingKey(key, day)
	target := binary.BigEndian.Uint64(routingKey[:])
	// The sorted slice is a binary trie; the half that shares the target's next bit is closer.
	var walk func(peers []*peer, bit uint64)
	walk = func(peers []*peer, bit uint64) {
		if len(peers) == 0 || len(closest) == count {
			return
		}
		if len(peers) == 1 || bit == 0 {
			if filter(peers[0]) {
				closest = append(closest, peers[0])
			}
			return
		}
		i := sort.Search(len(peers), func(i int) bool { return peers[i].position&bit != 0 })
		near, far := peers[:i], peers[i:]
		if target&bit != 0 {
			near, far = far, near
		}
		walk(near, bit>>1)
		walk(far, bit>>1)
	}
	walk(n.floodfills, 1<<63)
	return closest
}

func (p *peer) replyLocked(gateway i2p.Hash, number uint32, m i2np.Message) {
	if number != 0 {
		m = tunnel.GatewayMessage(number, m)
	}
	p.n.sendLocked(p.hash, gateway, m, connectFactor*p.delayLocked())
}

func (p *peer) storeLocked(from i2p.Hash, s i2np.DatabaseStore) {
	p.replyLocked(s.Gateway, s.Tunnel, i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{ID: s.Token, At: time.Now()}.Body()))
	if s.Type == i2p.StoreEncryptedLeaseSet {
		p.storeEncryptedLocked(s)
	}
	if s.Type != i2p.StoreLeaseSet2 {
		return
	}
	ls := leaseSet{testkit.Must(i2p.ParseStored(append([]byte{byte(s.Type)}, s.Data...))), s.Type, s.Data}
	if p.n.config.Stored != nil {
		p.n.config.Stored(Store{ls.LeaseSet2, time.Now(), p.hash, from, i2p.Lease{Gateway: s.Gateway, Tunnel: s.Tunnel}})
	}
	p.floodLocked(s.Key, ls)
}

// floodLocked stores a LeaseSet and floods it, if it is new.
func (p *peer) floodLocked(key i2p.Hash, ls leaseSet) {
	if !p.putLeaseSetLocked(key, ls) {
		return
	}
	if p.n.config.Reliable {
		for _, other := range p.n.floodfills {
			other.putLeaseSetLocked(key, ls)
		}
		return
	}
	now := time.Now()
	for _, other := range slices.Concat(
		p.n.closestLocked(key, now, copies, p.knows), p.n.closestLocked(key, now.Add(handover), copiesForTomorrow, p.knows),
	) {
		other.putLeaseSetLocked(key, ls)
	}
}

func (p *peer) putLeaseSetLocked(key i2p.Hash, ls leaseSet) bool {
	if old, ok := p.leaseSetLocked(key); p.crowd || !p.servesNetDBLocked() || (ok && !ls.Published.After(old.Published)) {
		return false
	}
	if p.n.leaseSets[key] == nil {
		p.n.leaseSets[key] = map[*peer]leaseSet{}
	}
	p.n.leaseSets[key][p] = ls
	return true
}

func (p *peer) leaseSetLocked(key i2p.Hash) (leaseSet, bool) {
	ls, ok := p.n.leaseSets[key][p]
	return ls, ok && time.Now().Before(ls.Expires)
}

func (n *Network) expireLocked() {
	for key, held := range n.leaseSets {
		maps.DeleteFunc(held, func(_ *peer, ls leaseSet) bool { return time.Now().After(ls.Expires) })
		if len(held) == 0 {
			delete(n.leaseSets, key)
		}
	}
}

func (p *peer) handleLookupLocked(l i2np.DatabaseLookup) {
	n := p.n
	var m i2np.Message
	if ls, ok := p.leaseSetLocked(l.Key); ok {
		m = i2np.New(i2np.TypeDatabaseStore, i2np.DatabaseStore{Key: l.Key, Type: ls.kind, Data: ls.signed}.Body())
	} else if other := n.peers[l.Key]; other != nil && p.hasLocked(other) {
		m = i2np.New(i2np.TypeDatabaseStore, i2np.DatabaseStore{Key: l.Key, Data: i2np.StoredRouterInfo(other.info(time.Now()))}.Body())
	} else {
		m = i2np.New(i2np.TypeSearchReply, i2np.SearchReply{Key: l.Key, From: p.hash, Peers: p.searchReplyPeersLocked(l)}.Body())
	}
	if l.Reply != nil && l.Gateway != p.hash { // Java replies in clear if it is the gateway
		m = i2np.SealTagged(*l.Reply, i2np.Clove{Message: m})
	}
	p.replyLocked(l.Gateway, l.Tunnel, m)
}

// hasLocked is like knows, but includes the RouterInfos that are stored at p.
func (p *peer) hasLocked(other *peer) bool {
	return p.knows(other) || (!p.crowd && other.listed() && slices.Contains(p.n.closestLocked(other.hash, time.Now(), 1+copies, (*peer).running), p))
}

// searchReplyPeersLocked returns the peers for a search reply: the closest floodfills or, for an
// exploration, routers that are not floodfills.
func (p *peer) searchReplyPeersLocked(l i2np.DatabaseLookup) (hashes []i2p.Hash) {
	n := p.n
	if ordinary := len(n.slots) - len(n.floodfills); l.Kind == i2np.LookupExploration && !p.crowd {
		for try := 0; try < min(100, ordinary) && len(hashes) < copies; try++ {
			if other := n.peerLocked(len(n.floodfills) + n.rand.IntN(ordinary)); p.knows(other) {
				hashes = append(hashes, other.hash)
			}
		}
		return hashes
	}
	for _, other := range n.closestLocked(l.Key, time.Now(), copies, func(other *peer) bool { return p.knows(other) && !slices.Contains(l.Excluded, other.hash) }) {
		hashes = append(hashes, other.hash)
	}
	return hashes
}

// A stock router knows visitorKnownPercent percent of the floodfills, and queries up to
// maxVisitorQueries of them.
const visitorKnownPercent, maxVisitorQueries = 50, 7

// Lookup returns the LeaseSet that a random stock router would find now, or nil. It takes no
// virtual time.
func (n *Network) Lookup(destination i2p.Hash) *i2p.LeaseSet2 {
	return n.LookupWithClock(destination, 0)
}

// LookupWithClock is like Lookup for a router whose clock has the given error.
func (n *Network) LookupWithClock(destination i2p.Hash, offset time.Duration) *i2p.LeaseSet2 {
	return n.lookup(destination, time.Now().Add(offset)).LeaseSet2
}

// lookup is like Lookup for any key, and for a router whose clock shows now.
func (n *Network) lookup(destination i2p.Hash, now time.Time) leaseSet {
	n.mu.Lock()
	defer n.mu.Unlock()
	sample, l := n.rand.Uint64(), i2np.DatabaseLookup{Key: destination}
	var named []i2p.Hash
	for range maxVisitorQueries {
		for _, p := range n.closestLocked(destination, now, 1, func(p *peer) bool {
			return p.listed() && (p.inSample(sample, visitorKnownPercent) || slices.Contains(named, p.hash)) && !slices.Contains(l.Excluded, p.hash)
		}) {
			l.Excluded = append(l.Excluded, p.hash)
			if !p.servesNetDBLocked() {
				continue
			}
			if ls, ok := p.leaseSetLocked(destination); ok {
				return ls
			}
			named = append(named, p.searchReplyPeersLocked(l)...)
		}
	}
	return leaseSet{}
}

// Publish stores a ten-minute LeaseSet for keys, as a site on a stock router would.
func (n *Network) Publish(keys *i2p.Keys) {
	now := time.Now().Truncate(time.Second)
	ls := &i2p.LeaseSet2{
		Destination: keys.Destination, Published: now, Expires: now.Add(10 * time.Minute),
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}},
	}
	key, signed := keys.Destination.Hash(), testkit.Must(ls.Sign(keys))
	n.mu.Lock()
	defer n.mu.Unlock()
	sample := n.rand.Uint64()
	for _, p := range n.closestLocked(key, now, 1, func(p *peer) bool { return p.running() && !p.crowd && p.inSample(sample, visitorKnownPercent) }) {
		p.floodLocked(key, leaseSet{ls, i2p.StoreLeaseSet2, signed})
	}
}
