package endpoint_test

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/test/testkit"
)

// A memoryStore is a ratchet.Store that outlives a simulated process.
type memoryStore struct {
	mu     sync.Mutex
	values map[uint64][]byte
}

func (s *memoryStore) Take() (map[uint64][]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	values := maps.Clone(s.values)
	for key, value := range values {
		values[key] = bytes.Clone(value)
	}
	return values, nil
}

func (s *memoryStore) Put(key uint64, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.values[key] = bytes.Clone(value)
	return nil
}

func (s *memoryStore) Delete(keys ...uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range keys {
		delete(s.values, key)
	}
	return nil
}

func (*memoryStore) Check() error { return nil }

// A leaseNet delivers messages to the leases that its parties list, until those end.
type leaseNet struct {
	t       *testing.T
	mu      sync.Mutex
	parties map[i2p.Hash]*party // by Destination, which is also the gateway of its leases
}

// A party is a Destination whose LeaseSets the test dictates.
type party struct {
	*endpoint.Endpoint
	net   *leaseNet
	keys  *i2p.Keys
	flags uint16
	store *memoryStore
	owner uint64 // see ratchet.Config.Owner
	// lastTunnel is the tunnel of another party that it has last sent to.
	lastTunnel atomic.Uint32

	// Guarded by net.mu.
	link    *endpoint.Link
	current *i2p.LeaseSet2
}

func (n *leaseNet) newParty(flags uint16) *party {
	p := &party{net: n, keys: testkit.Keys(n.t), flags: flags, store: &memoryStore{values: map[uint64][]byte{}}}
	p.start()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.parties[p.hash()] = p
	return p
}

func (p *party) hash() i2p.Hash { return p.keys.Destination.Hash() }

func (p *party) start() {
	key := testkit.Must(p.keys.EpochKey(endpoint.KeyEpoch))
	p.Endpoint = endpoint.New(endpoint.Config{Sessions: testkit.Must(ratchet.New(ratchet.Config{Key: key, Store: p.store, Owner: p.owner}))})
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	p.link = p.Connect("a", p)
}

// restart kills the party's process, and starts another with its stored sessions.
func (p *party) restart() {
	synctest.Wait()
	p.link.Cancel()
	p.store = &memoryStore{values: testkit.Must(p.store.Take())}
	if p.owner != 0 {
		p.owner++
	}
	p.start()
}

// Send implements endpoint.Router.
func (p *party) Send(to i2p.Lease, _ uint64, garlic []byte) error {
	garlic = bytes.Clone(garlic)
	p.lastTunnel.Store(to.Tunnel)
	time.AfterFunc(300*time.Millisecond, func() {
		p.net.mu.Lock()
		link := p.net.parties[to.Gateway].link
		p.net.mu.Unlock()
		if time.Now().Before(to.End) {
			link.ReceiveFrom(to.Tunnel, garlic)
		}
	})
	return nil
}

// FindLeaseSet implements endpoint.Router.
func (p *party) FindLeaseSet(_ context.Context, remote i2p.Hash) (*i2p.LeaseSet2, error) {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	if ls := p.net.parties[remote].current; ls.Flags&i2p.FlagUnpublished == 0 {
		return ls, nil
	}
	return nil, i2p.ErrNotFound
}

func (p *party) lease(tunnel uint32, end time.Time) i2p.Lease {
	return i2p.Lease{Gateway: p.hash(), Tunnel: tunnel, End: end.Truncate(time.Second)}
}

// list signs a LeaseSet, and passes it to install.
func (p *party) list(leases []i2p.Lease, install func([]byte) error) {
	ls := &i2p.LeaseSet2{Destination: p.keys.Destination, Published: time.Now().Truncate(time.Second), Flags: p.flags, Keys: p.Keys(), Leases: leases}
	ls.Expires = endpoint.Expiry(ls.Published, leases)
	signed := testkit.Must(ls.Sign(p.keys))
	parsed, _, err := i2p.ParseLeaseSet2(signed)
	testkit.Check(p.net.t, err)
	p.net.mu.Lock()
	p.current = parsed
	p.net.mu.Unlock()
	testkit.Check(p.net.t, install(signed))
}

// newVisitor returns a visitor that has exchanged a few messages with the site, which takes three seconds. It
// publishes no LeaseSet, and its own lease has the given lifetime.
func (n *leaseNet) newVisitor(site *party, lifetime time.Duration) *party {
	v := n.newParty(i2p.FlagUnpublished)
	v.list([]i2p.Lease{v.lease(1, time.Now().Add(lifetime))}, v.SetLeaseSet)
	testkit.Check(n.t, v.Find(n.t.Context(), site.hash()))
	for _, pair := range [][2]*party{{v, site}, {site, v}, {v, site}} {
		testkit.Check(n.t, pair[0].Endpoint.Send(pair[1].hash(), payload.Payload{Protocol: 18, Data: []byte("hello")}))
		time.Sleep(time.Second)
	}
	return v
}

func withLeaseNet(t *testing.T, test func(*leaseNet)) {
	synctest.Test(t, func(t *testing.T) {
		test(&leaseNet{t: t, parties: map[i2p.Hash]*party{}})
		time.Sleep(time.Hour) // all timers expire
	})
}

// TestNoticesFollowTheCopy changes a site's leases while a visitor is idle. Times are in seconds.
func TestNoticesFollowTheCopy(t *testing.T) {
	type ends map[uint32]int // by tunnel
	type change struct {
		at      int
		leases  ends
		restart bool // the process is replaced first
		lose    bool // a router is lost afterwards
		report  bool // the loss of a router that was never connected is reported afterwards
		leave   bool // a router is leaving afterwards
		quiet   bool // nobody is notified
		inUse   bool // the lease that the visitor has used is not listed
	}
	spread, equal := ends{1: 280, 2: 360, 3: 440, 4: 520, 5: 600}, ends{1: 600, 2: 600, 3: 600, 4: 600}
	without := func(all ends, tunnels ...uint32) ends {
		rest := maps.Clone(all)
		maps.DeleteFunc(rest, func(tunnel uint32, _ int) bool { return slices.Contains(tunnels, tunnel) })
		rest[9] = 700
		return rest
	}
	for name, c := range map[string]struct {
		first    ends
		changes  []change
		notified bool
	}{
		"the longest-lived lease dies":       {spread, []change{{at: 150, leases: without(spread, 5)}}, true},
		"the second longest-lived dies":      {spread, []change{{at: 150, leases: without(spread, 4)}}, true},
		"an earlier lease dies":              {spread, []change{{at: 150, leases: without(spread, 3)}}, false},
		"the lease in use dies":              {equal, []change{{at: 100, leases: equal, inUse: true}}, true},
		"a lease dies that it used long ago": {equal, []change{{at: 150, leases: equal, inUse: true}}, false},
		"earlier leases die in turn": {
			equal, []change{{at: 150, leases: ends{2: 600, 3: 600, 4: 600}}, {at: 200, leases: ends{3: 600, 4: 600}}}, true,
		},
		"a lease dies that it never held": {spread, []change{{at: 100, leases: without(spread)}, {at: 150, leases: spread}}, false},
		"leases are renewed early": {
			ends{1: 400, 2: 400, 3: 400, 4: 400, 5: 400}, []change{{at: 312, leases: ends{4: 400, 5: 400, 6: 910, 7: 910, 8: 910}}}, false,
		},
		"a router is lost with a lease of the copy":     {spread, []change{{at: 150, leases: without(spread, 2), lose: true}}, true},
		"a router is lost without one":                  {spread, []change{{at: 100, leases: without(spread)}, {at: 150, leases: spread, lose: true}}, false},
		"a router is lost just before its lease ends":   {spread, []change{{at: 263, leases: without(spread, 1), lose: true}}, true},
		"a router is lost just after its lease ends":    {spread, []change{{at: 290, leases: without(spread, 1), lose: true}}, true},
		"a router is lost long after its lease ends":    {spread, []change{{at: 345, leases: without(spread, 1), lose: true}}, false},
		"a loss is reported just before its lease ends": {spread, []change{{at: 263, leases: without(spread, 1), report: true}}, true},
		"a loss is reported without a lease of the copy": {
			spread, []change{{at: 100, leases: without(spread)}, {at: 150, leases: spread, report: true}}, false,
		},
		"a loss is reported after a restart and the end of its lease": {
			spread, []change{{at: 290, leases: without(spread, 1), restart: true, report: true}}, true,
		},
		"a router leaves with a lease that ends soon": {spread, []change{{at: 263, leases: without(spread, 1), leave: true}}, true},
		"a router leaves after a renewal": {
			spread, []change{{at: 260, leases: without(spread, 1)}, {at: 265, leases: without(spread, 1), leave: true}}, false,
		},
		"a restart loses a lease that ends soon": {spread, []change{{at: 263, leases: without(spread, 1), restart: true}}, true},
		"a restart follows a renewal": {
			spread, []change{{at: 260, leases: without(spread, 1)}, {at: 265, leases: without(spread, 1), restart: true}}, false,
		},
		"a restart follows the end of a lease": {spread, []change{{at: 290, leases: without(spread, 1), restart: true}}, false},
		"a restart interrupts the notices about a lease that ends soon": {
			spread, []change{{at: 260, leases: without(spread, 1), quiet: true}, {at: 262, leases: without(spread, 1), restart: true}}, true,
		},
		"a restart keeps the leases":   {spread, []change{{at: 150, leases: without(spread), restart: true}}, false},
		"a restart loses a lease":      {spread, []change{{at: 150, leases: without(spread, 2), restart: true}}, true},
		"a lease dies after a restart": {spread, []change{{at: 100, leases: spread, restart: true}, {at: 150, leases: without(spread, 5)}}, true},
		"a restart follows a harmless death": {
			spread, []change{{at: 150, leases: without(spread, 3)}, {at: 200, leases: without(spread, 3), restart: true}}, false,
		},
		"a restart interrupts the notices": {
			spread, []change{{at: 150, leases: without(spread, 5), quiet: true}, {at: 152, leases: without(spread, 5), restart: true}}, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLeaseNet(t, func(n *leaseNet) {
				site, start := n.newParty(0), time.Now()
				leases := func(all ends) (leases []i2p.Lease) {
					for tunnel, end := range all {
						leases = append(leases, site.lease(tunnel, start.Add(time.Duration(end)*time.Second)))
					}
					return leases
				}
				site.list(leases(c.first), site.ReplaceLeaseSet)
				visitor := n.newVisitor(site, 9*time.Minute)

				for _, change := range c.changes {
					time.Sleep(time.Until(start.Add(time.Duration(change.at) * time.Second)))
					if change.restart {
						site.restart()
					}
					install := site.ReplaceLeaseSet
					if change.lose || change.report || change.leave || change.quiet {
						install = site.SetLeaseSet
					}
					isUsed := func(l i2p.Lease) bool { return change.inUse && l.Tunnel == visitor.lastTunnel.Load() }
					site.list(slices.DeleteFunc(leases(change.leases), isUsed), install)
					if change.lose {
						site.Connect("b", site).Close()
					}
					if change.report {
						site.AnnounceLoss()
					}
					if change.leave {
						site.Connect("b", site).Leave(true)
					}
				}
				time.Sleep(30 * time.Second)
				if notified := visitor.LeaseSet(site.hash()).Published.After(start); notified != c.notified {
					n.t.Errorf("visitor was notified = %v, want %v", notified, c.notified)
				}
			})
		})
	}
}

// TestNoticeAfterManyTakeovers loses a router after takeovers that kept the leases. The later owners have no
// message numbers in the idle visitor's session.
func TestNoticeAfterManyTakeovers(t *testing.T) {
	for takeovers := range 7 {
		withLeaseNet(t, func(n *leaseNet) {
			site, start := n.newParty(0), time.Now()
			site.owner = 1
			site.restart()
			leases := []i2p.Lease{site.lease(1, start.Add(10*time.Minute)), site.lease(2, start.Add(10*time.Minute))}
			site.list(leases, site.ReplaceLeaseSet)
			visitor := n.newVisitor(site, 9*time.Minute)
			for range takeovers {
				time.Sleep(30 * time.Second)
				site.restart()
				site.list(leases, site.ReplaceLeaseSet)
			}
			time.Sleep(30 * time.Second)
			if visitor.LeaseSet(site.hash()).Published.After(start) {
				n.t.Errorf("%d takeovers have notified the visitor, want no notice", takeovers)
			}

			site.restart()
			site.list(leases[:1], site.ReplaceLeaseSet)
			time.Sleep(30 * time.Second)
			if got := len(visitor.LeaseSet(site.hash()).Leases); got != 1 {
				n.t.Errorf("after %d takeovers and a loss the visitor has %d leases, want 1", takeovers, got)
			}
		})
	}
}

// TestLeaseRecordIsNoStream checks that the next process does not take the record of leases for a stream's.
func TestLeaseRecordIsNoStream(t *testing.T) {
	withLeaseNet(t, func(n *leaseNet) {
		site := n.newParty(0)
		site.list([]i2p.Lease{site.lease(1, time.Now().Add(time.Minute))}, site.SetLeaseSet)
		site.SaveStream(7, []byte("stream"))
		site.restart()
		if first, second := site.SavedStreams(), site.SavedStreams(); len(first) != 1 || string(first[7]) != "stream" || second != nil {
			n.t.Errorf("SavedStreams = %v, then %v; want only stream 7, then nil", first, second)
		}
	})
}

var _ ratchet.Store = (*memoryStore)(nil)
