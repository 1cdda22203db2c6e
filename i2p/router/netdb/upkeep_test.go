package netdb

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/test/testkit"
)

// closest returns the known floodfills, sorted by distance to key.
func (n *network) closest(key i2p.Hash) (all []*router) {
	for _, ri := range n.db.Floodfills(key, nil) {
		all = append(all, n.all[ri.Hash()])
	}
	return all
}

func (r *router) holdLeaseSet(key i2p.Hash, signed []byte) {
	r.entries[key] = i2np.DatabaseStore{Key: key, Type: i2p.StoreLeaseSet2, Data: signed}
}

// referTo makes r list others in its search replies, and serve their RouterInfos.
func (r *router) referTo(others ...*router) {
	for _, other := range others {
		hash := other.info.Hash()
		r.names, r.entries[hash] = append(r.names, hash), i2np.DatabaseStore{Key: hash, Data: i2np.StoredRouterInfo(other.info)}
	}
}

// TestLookupByDistance checks that the closest floodfill is queried first even if its RouterInfo is
// older.
func TestLookupByDistance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 20)
		time.Sleep(5 * time.Hour)
		signed, key := newLeaseSet(t)
		all := n.closest(key)
		for _, r := range all[1:] {
			r.sign(t, "XfR", time.Now(), nextHost())
			n.add(t, r, true)
		}
		all[0].holdLeaseSet(key, signed)
		if _, err := n.client.FindLeaseSet(t.Context(), key, n.route); err != nil || n.queries != 1 {
			t.Errorf("FindLeaseSet = %v after %d queries, want success after 1", err, n.queries)
		}
	})
}

// TestSlowReplies checks that late replies count, and that the timeout adapts so that later
// exchanges need a single query.
func TestSlowReplies(t *testing.T) {
	for _, delay := range []time.Duration{2 * time.Second, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			n := newNetwork(t, 3)
			n.delay = delay
			signed, key := newLeaseSet(t)
			n.closest(key)[0].holdLeaseSet(key, signed)
			start := time.Now()
			if _, err := n.client.FindLeaseSet(t.Context(), key, n.route); err != nil || time.Since(start) != delay {
				t.Errorf("reply delay %v: FindLeaseSet = %v after %v, want success after the delay", delay, err, time.Since(start))
			}
			before := n.queries
			if _, err := n.client.Store(t.Context(), key, i2p.StoreLeaseSet2, signed, n.route); err != nil || n.queries != before+1 {
				t.Errorf("reply delay %v: Store = %v after %d stores, want success after 1", delay, err, n.queries-before)
			}
		})
	}
}

// TestPublishWithFewKnown checks that a publication can be confirmed by a floodfill that only the
// lookup's replies reveal.
func TestPublishWithFewKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 3)
		signed, key := newLeaseSet(t)
		unknown := n.add(t, newRouter(t, "XfR", time.Now()), false)
		unknown.holdLeaseSet(key, signed)
		n.closest(key)[1].referTo(unknown)
		if err := n.client.PublishLeaseSet(t.Context(), signed, n.route); err != nil || n.db.Stats().StoresConfirmed != 1 {
			t.Errorf("PublishLeaseSet = %v with stats %+v, want success after one store", err, n.db.Stats())
		}
	})
}

// TestPublishUnconfirmed checks that neither acknowledgements nor unsolicited replies confirm a
// publication.
func TestPublishUnconfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 10)
		n.delay = time.Second
		signed, key := newLeaseSet(t)
		for _, r := range n.all {
			r.discards = true
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		go func() {
			for ; ctx.Err() == nil; time.Sleep(time.Second / 2) {
				n.client.Handle(i2np.New(i2np.TypeDatabaseStore, i2np.DatabaseStore{Key: key, Type: i2p.StoreLeaseSet2, Data: signed}.Body()))
			}
		}()
		err := n.client.PublishLeaseSet(ctx, signed, n.route)
		if stores := n.db.Stats().StoresConfirmed; !errors.Is(err, context.DeadlineExceeded) || stores < 3 || stores > 7 {
			t.Errorf("PublishLeaseSet = %v after %d stores, want a timeout after 3 to 7", err, stores)
		}
		time.Sleep(time.Second)
	})
}

// TestSilentFloodfills checks that silent floodfills closest to a key do not prevent it from being
// stored.
func TestSilentFloodfills(t *testing.T) {
	for name, row := range map[string]struct {
		host    func() string
		queries int // expected number of queries until a store is acknowledged
	}{
		"no address":    {func() string { return "" }, 1},
		"IPv6 only":     {func() string { return "2a00::1" }, 1},
		"one network":   {func() string { return "99.1.0.1" }, 2},
		"many networks": {nextHost, maxQueries + 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, key := newNetwork(t, 20), i2p.Hash{1}
			for _, r := range n.closest(key)[:maxQueries] {
				r.silent = true
				r.sign(t, "XfR", time.Now().Add(time.Second), row.host())
				n.add(t, r, true)
			}
			_, err := n.client.Store(t.Context(), key, i2p.StoreLeaseSet2, nil, n.route)
			if err != nil {
				_, err = n.client.Store(t.Context(), key, i2p.StoreLeaseSet2, nil, n.route)
			}
			if err != nil || n.queries != row.queries {
				t.Errorf("%s: Store = %v after %d queries, want success after %d", name, err, n.queries, row.queries)
			}
		})
	}
}

// TestForkIsIsolated checks that a Destination looks up a listed router regardless of whether its
// own router knows that router or is that router. It does not use floodfills that the router learns
// later, and does not share what it learns.
func TestForkIsIsolated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, key := newNetwork(t, 2*forkMinimum), i2p.Hash{1}
		n.client.db = n.db.Fork()
		sibling := n.db.Fork()
		self, known, unknown := newRouter(t, "XR", time.Now()), newRouter(t, "XR", time.Now()), newRouter(t, "XfR", time.Now())
		n.db.config.Self = self.info.Hash()
		n.add(t, known, true)
		n.add(t, unknown, false)
		n.closest(key)[0].referTo(self, known, unknown)
		n.delay = time.Second
		if _, err := n.client.FindLeaseSet(t.Context(), key, n.route); !errors.Is(err, ErrNotFound) {
			t.Fatal(err)
		}
		if n.queries != maxQueries+3 || n.client.db.Get(self.info.Hash()) == nil {
			t.Errorf("%d queries, want %d plus one for each of 3 listed routers", n.queries, maxQueries)
		}
		if sibling.maintainFork(); n.db.Get(unknown.info.Hash()) != nil || sibling.Get(unknown.info.Hash()) != nil {
			t.Error("a floodfill that a Destination learned leaked to the router or another Destination")
		}
		later := n.add(t, newRouter(t, "XfR", time.Now()), true)
		if n.client.db.maintainFork(); n.client.db.Get(later.info.Hash()) != nil {
			t.Error("a floodfill that the router learned leaked to a running Destination")
		}
		time.Sleep(2 * maxAge)
		if n.client.db.maintainFork(); n.client.db.Get(later.info.Hash()) == nil {
			t.Error("a Destination without usable floodfills got none from the router")
		}
	})
}

func TestRefreshRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 1)
		peer := n.add(t, newRouter(t, "XR", time.Now().Add(-2*time.Hour)), true)
		peer.sign(t, "XRG", time.Now(), nextHost())
		n.closest(i2p.Hash{})[0].referTo(peer)
		if _, err := n.client.RefreshRouter(t.Context(), peer.info.Hash(), n.route); err != nil || n.db.Get(peer.info.Hash()).Options["caps"] != "XRG" {
			t.Errorf("the old RouterInfo was not replaced: %v", err)
		}
	})
}

func TestFindOwnRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, self := newNetwork(t, 1), newRouter(t, "XR", time.Now())
		n.db.config.Self = self.info.Hash()
		n.closest(i2p.Hash{})[0].referTo(self)
		if ri, err := n.client.RefreshRouter(t.Context(), self.info.Hash(), n.route); ri == nil || err != nil {
			t.Errorf("RefreshRouter of the own router = %v, %v; want its RouterInfo", ri, err)
		}
	})
}

// TestUnsupportedLeaseSet checks that a site with another type of LeaseSet is not reported as
// absent.
func TestUnsupportedLeaseSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 5)
		signed, key := newLeaseSet(t)
		n.closest(key)[0].entries[key] = i2np.DatabaseStore{Key: key, Type: i2p.StoreLeaseSet, Data: signed}
		if _, err := n.client.FindLeaseSet(t.Context(), key, n.route); !errors.Is(err, i2p.ErrUnsupported) {
			t.Errorf("FindLeaseSet = %v, want ErrUnsupported", err)
		}
		n.closest(key)[4].holdLeaseSet(key, signed)
		if _, err := n.client.FindLeaseSet(t.Context(), key, n.route); err != nil {
			t.Errorf("FindLeaseSet failed although another floodfill has a LeaseSet2: %v", err)
		}
	})
}

func TestExpiredOfflineSignature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, transient := testkit.Must(i2p.GenerateKeys()), testkit.Must(i2p.GenerateKeys())
		ls := i2p.LeaseSet2{
			Destination: owner.Destination, Published: time.Now(), Expires: time.Now().Add(10 * time.Minute),
			Offline: testkit.Must(i2p.SignOffline(owner, transient.Destination.SigningKey(), time.Now().Add(time.Minute))),
			Keys:    []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}},
		}
		n, key, signed := newNetwork(t, 1), owner.Destination.Hash(), testkit.Must(ls.Sign(transient))
		n.closest(key)[0].holdLeaseSet(key, signed)
		if _, err := n.client.FindLeaseSet(t.Context(), key, n.route); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if _, err := n.client.FindLeaseSet(t.Context(), key, n.route); !errors.Is(err, ErrNotFound) {
			t.Errorf("FindLeaseSet with an expired offline signature = %v, want ErrNotFound", err)
		}
		if err := n.client.PublishLeaseSet(t.Context(), signed, n.route); !errors.Is(err, i2p.ErrSignature) {
			t.Errorf("PublishLeaseSet with an expired offline signature = %v, want ErrSignature", err)
		}
	})
}

// TestExpiryFloor checks that expiry keeps a minimum number of routers of each kind, and the
// routers in use.
func TestExpiryFloor(t *testing.T) {
	now := time.Now()
	inUse := newRouter(t, "XR", now.Add(-20*time.Hour)).info
	db := New(Config{Network: 99, Now: func() time.Time { return now }, Keep: func(h i2p.Hash) bool { return h == inUse.Hash() }})
	testkit.Must(0, db.Add(inUse))
	for i := range 500 {
		testkit.Must(0, db.Add(newRouter(t, []string{"XR", "XfR"}[i%2], now.Add(-10*time.Hour)).info))
	}
	for _, extra := range []int{1, 0} {
		db.Expire()
		if routers, floodfills := db.Len(); floodfills != floodfillFloor || routers != floodfillFloor+routerFloor+extra {
			t.Errorf("%d routers and %d floodfills are left, want %d and %d", routers, floodfills, floodfillFloor+routerFloor+extra, floodfillFloor)
		}
		now = now.AddDate(0, 1, 0)
	}
}

func TestSeedAges(t *testing.T) {
	const day = 24 * time.Hour
	db := New(Config{Network: 99})
	for age, want := range map[time.Duration]error{30 * time.Hour: nil, 179 * day: nil, 181 * day: ErrOutOfDate, -day: nil} {
		r := newRouter(t, "XR", time.Now().Add(-age))
		if err := db.Seed(r.info); !errors.Is(err, want) {
			t.Errorf("Seed of a RouterInfo %v old = %v, want %v", age, err, want)
		}
		r.sign(t, "XR", time.Now(), nextHost())
		if err := db.Add(r.info); err != nil {
			t.Errorf("seed %v old was not replaced by a current RouterInfo: %v", age, err)
		}
	}
}

func TestLimitPerNetwork(t *testing.T) {
	for _, format := range []string{"99.1.%d.1", "::ffff:99.1.%d.1", "2a00:1:%d::1"} {
		db := New(Config{Network: 99})
		for i := range 2 * maxPerNetwork {
			r := newRouter(t, "XR", time.Now().Add(-time.Minute))
			testkit.Must(0, db.Add(r.info)) // moving to the network later must not bypass the limit
			r.sign(t, "XR", time.Now(), fmt.Sprintf(format, i))
			if err := db.Add(r.info); errors.Is(err, ErrTooMany) != (i >= maxPerNetwork) {
				t.Errorf("%s, router %d: Add = %v, want ErrTooMany only beyond maxPerNetwork", format, i, err)
			}
		}
		for _, ri := range db.Routers() {
			db.Remove(ri.Hash())
		}
		if len(db.networks) != 0 {
			t.Errorf("network counts of an empty database = %v, want none", db.networks)
		}
	}
}

// FuzzReply checks that no reply makes a lookup panic, hang or return another Destination's
// LeaseSet.
func FuzzReply(f *testing.F) {
	signed, _ := newLeaseSet(f)
	key, floodfill := i2p.Hash{1}, newRouter(f, "XfR", time.Now()).info
	f.Add(true, i2np.DatabaseStore{Type: i2p.StoreLeaseSet2, Data: signed}.Body()[i2p.HashSize:])
	f.Add(true, i2np.DatabaseStore{Data: i2np.StoredRouterInfo(floodfill)}.Body()[i2p.HashSize:])
	f.Add(false, i2np.SearchReply{Peers: []i2p.Hash{key, {2}, {2}, floodfill.Hash()}}.Body()[i2p.HashSize:])
	f.Fuzz(func(t *testing.T, store bool, body []byte) {
		synctest.Test(t, func(t *testing.T) {
			n := newNetwork(t, 0)
			testkit.Must(0, n.db.Seed(floodfill))
			route := Route{Send: func(_ *i2p.RouterInfo, m i2np.Message) error {
				reply := i2np.New(i2np.TypeSearchReply, slices.Concat(m.Body[:i2p.HashSize], body))
				if store {
					reply.Type = i2np.TypeDatabaseStore
				}
				n.client.Handle(reply)
				return nil
			}}
			_, err := n.client.FindLeaseSet(t.Context(), key, func() (Route, error) { return route, nil })
			if queries := n.db.Stats().Queries; err == nil || queries > 1+maxReferrals || len(n.client.pendingLookups) > 0 {
				t.Errorf("FindLeaseSet = %v after %d queries with %d still registered, want an error, bounded queries and none registered", err, queries, len(n.client.pendingLookups))
			}
		})
	})
}
