package netsim

import (
	"encoding/binary"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/testkit"
)

// These constants model the behaviour of stock floodfills.
const (
	// A new entry is flooded to the floodfills closest to its routing key. Shortly before midnight
	// it is also flooded to those closest to the next day's routing key. (i2pd 2.59, NetDb.cpp: Flood,
	// HandleDatabaseStoreMsg.)
	copies, copiesForTomorrow = 3, 2
	handover                  = 10 * time.Minute
	// A search reply names the closest floodfills that are not excluded, or routers that are not
	// floodfills for an exploration. (i2pd 2.59, NetDb.cpp: HandleDatabaseLookupMsg.) Other peers name as
	// few for an exploration as for a search.
	namedFloodfills, namedRouters = 3, 16
	// listedFor is how long after its date floodfills keep a RouterInfo. (i2pd 2.59, NetDb.cpp: SaveUpdated.)
	listedFor = time.Hour
	// Every purgeInterval, i2pd deletes the LeaseSets that expire within purgeMargin. (i2pd 2.59, NetDb.cpp:
	// Run, ManageLeaseSets.)
	purgeInterval = time.Minute
	purgeMargin   = 51 * time.Second
	// A LeaseSet is invalid if it expires after more than maxExpiryAhead. (i2pd 2.59, LeaseSet.cpp:
	// ReadStandardLS2TypeSpecificPart.) One that is dated more than maxDateAhead ahead is refused too, but
	// only before 2.55. (i2pd 2.45.1, NetDb.cpp: AddLeaseSet2.)
	maxExpiryAhead = 12 * time.Minute
	maxDateAhead   = 2 * time.Minute
	// A floodfill is assumed to know these percentages of the other floodfills and of all other routers.
	knownFloodfills, knownRouters = 90, 30
)

type leaseSet struct {
	*i2p.LeaseSet2 // only the dates, if it is encrypted
	kind           i2p.StoreType
	signed         []byte
	storedAt       time.Time
}

func (p *peer) listed() bool { return p.listedAt(time.Now()) }

func (p *peer) listedAt(at time.Time) bool { return at.Sub(p.signedAt(at)) < listedFor }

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

// storeLocked acknowledges a store before it checks the entry. (i2pd 2.59, NetDb.cpp: HandleDatabaseStoreMsg.)
func (p *peer) storeLocked(from i2p.Hash, s i2np.DatabaseStore) {
	p.replyLocked(s.Gateway, s.Tunnel, i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{ID: s.Token, At: time.Now()}.Body()))
	ls := leaseSet{kind: s.Type, signed: s.Data}
	switch s.Type {
	case i2p.StoreEncryptedLeaseSet:
		e := testkit.Must(blind.Parse(s.Data))
		ls.LeaseSet2 = &i2p.LeaseSet2{Published: e.Published, Expires: e.Expires}
	case i2p.StoreLeaseSet2:
		ls.LeaseSet2 = testkit.Must(i2p.ParseStored(append([]byte{byte(s.Type)}, s.Data...)))
		if p.n.config.Stored != nil {
			p.n.config.Stored(Store{ls.LeaseSet2, time.Now(), p.hash, from, i2p.Lease{Gateway: s.Gateway, Tunnel: s.Tunnel}})
		}
	default:
		p.n.log.Debug("store", "key", s.Key, "floodfill", p, "result", "RouterInfo")
		return
	}
	p.floodLocked(s.Key, ls)
}

const stored = "stored"

// floodLocked stores a LeaseSet and floods it, if it is new.
func (p *peer) floodLocked(key i2p.Hash, ls leaseSet) {
	n, now := p.n, time.Now()
	result := p.putLeaseSetLocked(key, ls)
	n.log.Debug("store", "key", key, "floodfill", p, "result", result, "date", clock(ls.Published), "leases", describeLeases(ls.Leases))
	if result != stored {
		return
	}
	if n.config.Reliable {
		for _, other := range n.floodfills {
			other.putLeaseSetLocked(key, ls)
		}
		return
	}
	targets := n.closestLocked(key, now, copies, p.knows)
	for _, other := range n.closestLocked(key, now.Add(handover), copiesForTomorrow, p.knows) {
		if !slices.Contains(targets, other) {
			targets = append(targets, other)
		}
	}
	for _, other := range targets {
		n.log.Debug("flood", "key", key, "floodfill", other, "result", other.putLeaseSetLocked(key, ls))
	}
}

// putLeaseSetLocked returns stored, or the reason why not. A newer LeaseSet that is unpublished or has
// expired erases the old one. (i2pd 2.59, NetDb.cpp: AddLeaseSet2.)
func (p *peer) putLeaseSetLocked(key i2p.Hash, ls leaseSet) (result string) {
	old, hasOld := p.leaseSetLocked(key)
	switch {
	case p.crowd:
		return "discarded"
	case !p.servesNetDBLocked():
		return "not answering"
	case time.Until(ls.Published) > maxDateAhead, ls.kind == i2p.StoreLeaseSet2 && time.Until(ls.Expires) > maxExpiryAhead:
		return "too far ahead"
	case hasOld && !ls.Published.After(old.Published):
		return "not newer"
	case ls.Flags&i2p.FlagUnpublished != 0, time.Now().After(ls.Expires):
		delete(p.n.leaseSets[key], p)
		return "erased"
	}
	if p.n.leaseSets[key] == nil {
		p.n.leaseSets[key] = map[*peer]leaseSet{}
	}
	ls.storedAt = time.Now()
	p.n.leaseSets[key][p] = ls
	return stored
}

func (p *peer) leaseSetLocked(key i2p.Hash) (leaseSet, bool) {
	ls, ok := p.n.leaseSets[key][p]
	return ls, ok && time.Now().Before(ls.Expires) && !p.hasPurged(ls)
}

func (p *peer) hasPurged(ls leaseSet) bool {
	lastPurge := time.Now().Add(-p.phase).Truncate(purgeInterval).Add(p.phase)
	return p.isI2PD() && lastPurge.After(ls.storedAt) && ls.Expires.Sub(lastPurge) < purgeMargin
}

// String marks the peers of the crowd.
func (p *peer) String() string {
	if p.crowd {
		return p.hash.String() + "(hostile)"
	}
	return p.hash.String()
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
	var result any
	if ls, ok := p.leaseSetLocked(l.Key); ok && l.Kind != i2np.LookupRouterInfo {
		result = "LeaseSet of " + clock(ls.Published)
		m = i2np.New(i2np.TypeDatabaseStore, i2np.DatabaseStore{Key: l.Key, Type: ls.kind, Data: ls.signed}.Body())
	} else if other := n.peers[l.Key]; other != nil && p.hasLocked(other) {
		result = "RouterInfo"
		m = i2np.New(i2np.TypeDatabaseStore, i2np.DatabaseStore{Key: l.Key, Data: i2np.StoredRouterInfo(other.info(time.Now()))}.Body())
	} else {
		named := p.searchReplyPeersLocked(l)
		result = named
		m = i2np.New(i2np.TypeSearchReply, i2np.SearchReply{Key: l.Key, From: p.hash, Peers: named}.Body())
	}
	n.log.Debug("lookup", "key", l.Key, "floodfill", p, "result", result)
	if l.Reply != nil && (l.Gateway != p.hash || p.isI2PD()) { // Java replies in clear if it is the gateway; i2pd never does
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
		want := namedFloodfills
		if p.isI2PD() {
			want = namedRouters
		}
		for try := 0; try < min(100, ordinary) && len(hashes) < want; try++ {
			if other := n.peerLocked(len(n.floodfills) + n.rand.IntN(ordinary)); p.knows(other) {
				hashes = append(hashes, other.hash)
			}
		}
		return hashes
	}
	for _, other := range n.closestLocked(l.Key, time.Now(), namedFloodfills, func(other *peer) bool { return p.knows(other) && !slices.Contains(l.Excluded, other.hash) }) {
		hashes = append(hashes, other.hash)
	}
	return hashes
}

// A stock router is assumed to know visitorKnownPercent percent of the floodfills. It asks the closest
// maxVisitorQueries of them, whatever their networks. It fetches the floodfills that a reply names, but sends
// the next query without waiting for them. (i2pd 2.59, Destination.cpp: SendNextLeaseSetRequest,
// HandleDatabaseSearchReplyMessage.)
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
	var asked []*peer
	var fetched, fetching []i2p.Hash
	willAsk := func(p *peer) bool {
		known := p.inSample(sample, visitorKnownPercent) || slices.Contains(fetched, p.hash)
		return known && p.listed() && !slices.Contains(asked, p)
	}
	for range maxVisitorQueries {
		closest := n.closestLocked(destination, now, 1, willAsk)
		if len(closest) == 0 {
			break
		}
		p := closest[0]
		asked, l.Excluded = append(asked, p), append(l.Excluded, p.hash)
		fetched, fetching = append(fetched, fetching...), nil
		if !p.servesNetDBLocked() {
			continue
		}
		if ls, ok := p.leaseSetLocked(destination); ok {
			n.log.Debug("visitor's lookup", "key", destination, "asked", asked, "result", "LeaseSet of "+clock(ls.Published))
			return ls
		}
		fetching = p.searchReplyPeersLocked(l)
	}
	n.log.Debug("visitor's lookup", "key", destination, "asked", asked, "result", "not found")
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
		p.floodLocked(key, leaseSet{LeaseSet2: ls, kind: i2p.StoreLeaseSet2, signed: signed})
	}
}
