package netdb

import (
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// A Floodfill stores the netDB for the other routers of a private network. It has none of the
// defenses that a public floodfill needs.
type Floodfill struct {
	db *Database
	// send sends a message to a router or, if tunnel is not 0, into that tunnel at the router.
	send func(to i2p.Hash, tunnel uint32, m i2np.Message)

	mu        sync.Mutex
	leaseSets map[i2p.Hash]storedLeaseSet
}

type storedLeaseSet struct {
	kind      i2p.StoreType
	data      []byte
	published time.Time
	expires   time.Time
}

// floodFanout is the number of other floodfills that a new entry is flooded to.
const floodFanout = 3

// NewFloodfill returns a floodfill that stores RouterInfos in db.
func NewFloodfill(db *Database, send func(to i2p.Hash, tunnel uint32, m i2np.Message)) *Floodfill {
	return &Floodfill{db: db, send: send, leaseSets: map[i2p.Hash]storedLeaseSet{}}
}

// Handle handles a store or a lookup, and returns false for all other messages.
func (f *Floodfill) Handle(m i2np.Message) bool {
	switch m.Type {
	case i2np.TypeDatabaseStore:
		if s, err := i2np.ParseDatabaseStore(m.Body); err == nil {
			f.store(s)
		}
		return true
	case i2np.TypeDatabaseLookup:
		if l, err := i2np.ParseDatabaseLookup(m.Body); err == nil {
			f.handleLookup(l)
		}
		return true
	}
	return false
}

func (f *Floodfill) store(s i2np.DatabaseStore) {
	if !f.save(s) || s.Token == 0 {
		return
	}
	f.send(s.Gateway, s.Tunnel, i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{ID: s.Token, At: time.Now()}.Body()))
	s.Token = 0
	near := f.db.Floodfills(s.Key, nil)
	for _, other := range near[:min(len(near), floodFanout)] {
		f.send(other.Hash(), 0, i2np.New(i2np.TypeDatabaseStore, s.Body()))
	}
}

func (f *Floodfill) save(s i2np.DatabaseStore) bool {
	if s.Type == i2p.StoreRouterInfo {
		ri, err := s.RouterInfo()
		return err == nil && (f.db.Add(ri) == nil || f.db.Get(s.Key) != nil)
	}
	ls, err := checkStored(s)
	if err != nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for key, old := range f.leaseSets {
		if time.Now().After(old.expires) {
			delete(f.leaseSets, key)
		}
	}
	if old, ok := f.leaseSets[s.Key]; !ok || ls.published.After(old.published) {
		f.leaseSets[s.Key] = storedLeaseSet{s.Type, slices.Clone(s.Data), ls.published, ls.expires}
	}
	return true
}

func (f *Floodfill) handleLookup(l i2np.DatabaseLookup) {
	m := i2np.New(i2np.TypeSearchReply, i2np.SearchReply{
		Key:   l.Key,
		Peers: f.referrals(l),
		From:  f.db.config.Self,
	}.Body())
	if s, ok := f.find(l); ok {
		m = i2np.New(i2np.TypeDatabaseStore, s.Body())
	}
	if l.Reply != nil {
		m = i2np.SealTagged(*l.Reply, i2np.Clove{Message: m})
	}
	f.send(l.Gateway, l.Tunnel, m)
}

func (f *Floodfill) find(l i2np.DatabaseLookup) (i2np.DatabaseStore, bool) {
	if l.Kind == i2np.LookupExploration {
		return i2np.DatabaseStore{}, false
	}
	if ri := f.db.Get(l.Key); ri != nil && l.Kind != i2np.LookupLeaseSet {
		return i2np.DatabaseStore{Key: l.Key, Type: i2p.StoreRouterInfo, Data: i2np.StoredRouterInfo(ri)}, true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	s, ok := f.leaseSets[l.Key]
	if !ok || time.Now().After(s.expires) {
		return i2np.DatabaseStore{}, false
	}
	return i2np.DatabaseStore{Key: l.Key, Type: s.kind, Data: s.data}, true
}

// referrals returns routers that may know more: closer floodfills, or non-floodfills for an
// exploration.
func (f *Floodfill) referrals(l i2np.DatabaseLookup) []i2p.Hash {
	except := map[i2p.Hash]bool{l.Gateway: true}
	for _, hash := range l.Excluded {
		except[hash] = true
	}
	known := f.db.Floodfills(l.Key, except)
	if l.Kind == i2np.LookupExploration {
		known = f.db.Routers()
	}
	var hashes []i2p.Hash
	for _, ri := range known {
		if hash := ri.Hash(); len(hashes) < floodFanout && !except[hash] && (l.Kind != i2np.LookupExploration || !IsFloodfill(ri)) {
			hashes = append(hashes, hash)
		}
	}
	return hashes
}
