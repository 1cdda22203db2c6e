package netdb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// A router is a fake peer. As a floodfill, it answers queries in memory.
type router struct {
	keys              *i2p.RouterKeys
	info              *i2p.RouterInfo
	mu                sync.Mutex
	entries           map[i2p.Hash]i2np.DatabaseStore
	names             []i2p.Hash // peers to list in search replies when it has no entry
	silent            bool
	honoursExclusions bool // omits the names that a lookup excludes
	discards          bool // acknowledges stores without keeping them
	cleartext         bool // replies without garlic, as Java I2P does when it is the gateway
}

func newRouter(t testing.TB, caps string, published time.Time) *router {
	keys, err := i2p.GenerateRouterKeys()
	if err != nil {
		t.Fatal(err)
	}
	r := &router{keys: keys, entries: map[i2p.Hash]i2np.DatabaseStore{}}
	r.sign(t, caps, published, nextHost())
	return r
}

var hosts atomic.Uint32

// nextHost returns an address in a new /16.
func nextHost() string {
	n := hosts.Add(1)
	return fmt.Sprintf("%d.%d.0.1", 20+n/256%64, n%256)
}

// sign gives r a new RouterInfo.
func (r *router) sign(t testing.TB, caps string, published time.Time, host string) {
	var err error
	r.info, err = i2p.SignRouterInfo(i2p.RouterInfo{
		Published: published, Options: i2p.Mapping{"netId": "99", "caps": caps, "router.version": "0.9.68"},
		Addresses: []i2p.RouterAddress{{Style: "NTCP2", Options: i2p.Mapping{"host": host}}},
	}, r.keys)
	if err != nil {
		t.Fatal(err)
	}
}

// A network connects a Client to fake floodfills.
type network struct {
	db       *Database
	client   *Client
	all      map[i2p.Hash]*router
	mu       sync.Mutex
	tagged   map[[8]byte]func(i2np.Message)
	queries  int
	delay    time.Duration // delay of replies
	storedAt []i2p.Hash    // the recipients of stores
}

func newNetwork(t testing.TB, floodfills int) *network {
	n := &network{db: New(Config{Network: 99}), all: map[i2p.Hash]*router{}, tagged: map[[8]byte]func(i2np.Message){}}
	n.client = NewClient(n.db, func(key i2np.ReplyKey, deliver func([]i2np.Clove)) func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.tagged[key.Tag] = func(m i2np.Message) {
			if cloves, err := i2np.OpenTagged(key, m.Body); err == nil {
				deliver(cloves)
			}
		}
		return func() { n.mu.Lock(); defer n.mu.Unlock(); delete(n.tagged, key.Tag) }
	}, slog.New(slog.DiscardHandler))
	for range floodfills {
		n.add(t, newRouter(t, "XfR", time.Now()), true)
	}
	return n
}

func (n *network) add(t testing.TB, r *router, known bool) *router {
	n.all[r.info.Hash()] = r
	if known {
		if err := n.db.Add(r.info); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// route returns a Route with one tunnel in each direction. Messages are sent in garlic for the
// floodfill.
func (n *network) route() (Route, error) {
	return Route{Gateway: i2p.Hash{1}, Tunnel: 2, Send: func(to *i2p.RouterInfo, m i2np.Message) error {
		r := n.all[to.Hash()]
		cloves, err := i2np.OpenForRouter(r.keys.Encryption, m.Body)
		if err != nil {
			return err
		}
		n.mu.Lock()
		n.queries++
		if cloves[0].Message.Type == i2np.TypeDatabaseStore {
			n.storedAt = append(n.storedAt, to.Hash())
		}
		n.mu.Unlock()
		time.AfterFunc(n.delay, func() { r.answer(n, cloves[0].Message) })
		return nil
	}}, nil
}

func (r *router) answer(n *network, m i2np.Message) {
	if r.silent {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if m.Type == i2np.TypeDatabaseStore {
		s, _ := i2np.ParseDatabaseStore(m.Body)
		status := i2np.DeliveryStatus{ID: s.Token, At: time.Now()}
		s.Token, s.Tunnel, s.Gateway = 0, 0, i2p.Hash{}
		if !r.discards {
			r.entries[s.Key] = s
		}
		n.client.Handle(i2np.New(i2np.TypeDeliveryStatus, status.Body()))
		return
	}
	l, _ := i2np.ParseDatabaseLookup(m.Body)
	names := r.names
	if r.honoursExclusions {
		names = slices.DeleteFunc(slices.Clone(names), func(name i2p.Hash) bool { return slices.Contains(l.Excluded, name) })
	}
	reply := i2np.New(i2np.TypeSearchReply, i2np.SearchReply{Key: l.Key, Peers: names, From: r.info.Hash()}.Body())
	if s, ok := r.entries[l.Key]; ok {
		reply = i2np.New(i2np.TypeDatabaseStore, s.Body())
	}
	if r.cleartext {
		n.client.Handle(reply)
		return
	}
	n.mu.Lock()
	deliver := n.tagged[l.Reply.Tag]
	n.mu.Unlock()
	if deliver != nil {
		deliver(i2np.SealTagged(*l.Reply, i2np.Clove{Message: reply}))
	}
}

func newLeaseSet(t testing.TB) ([]byte, i2p.Hash) {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	ls := i2p.LeaseSet2{Destination: keys.Destination, Published: time.Now(), Expires: time.Now().Add(10 * time.Minute),
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}}}
	signed, err := ls.Sign(keys)
	if err != nil {
		t.Fatal(err)
	}
	return signed, keys.Destination.Hash()
}

func TestAdd(t *testing.T) {
	now := time.Now()
	db := New(Config{Network: 99, Now: func() time.Time { return now }})
	for _, row := range []struct {
		age  time.Duration
		want error
	}{{time.Minute, nil}, {28 * time.Hour, ErrOutOfDate}, {-3 * time.Minute, ErrOutOfDate}} {
		if err := db.Add(newRouter(t, "LR", now.Add(-row.age)).info); !errors.Is(err, row.want) {
			t.Errorf("Add of a RouterInfo published %v ago = %v, want %v", row.age, err, row.want)
		}
	}
	if err := New(Config{Network: 2}).Add(newRouter(t, "LR", now).info); !errors.Is(err, ErrOtherNetwork) {
		t.Errorf("Add from another network = %v, want ErrOtherNetwork", err)
	}
	b := slices.Clone(newRouter(t, "LR", now).info.Bytes())
	b[len(b)-1]++
	forged, err := i2p.ParseRouterInfo(b)
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Add(forged); !errors.Is(err, i2p.ErrSignature) {
		t.Errorf("Add with a forged signature = %v, want ErrSignature", err)
	}
}

// TestFloodfills checks that all floodfills are returned, sorted by distance to the routing key,
// and that the order changes with the day.
func TestFloodfills(t *testing.T) {
	now := time.Now()
	clock := now
	db := New(Config{Network: 99, Now: func() time.Time { return clock }})
	for range 20 {
		if err := db.Add(newRouter(t, "XfR", now).info); err != nil {
			t.Fatal(err)
		}
	}
	if err := db.Add(newRouter(t, "XR", now).info); err != nil {
		t.Fatal(err)
	}
	key := i2p.Hash{1}
	today := db.Floodfills(key, nil)
	if len(today) != 20 {
		t.Fatalf("Floodfills returned %d routers, want 20", len(today))
	}
	for i, ri := range today[1:] {
		target := RoutingKey(key, now)
		a, b := today[i].Hash(), ri.Hash()
		for j := range a {
			if x, y := a[j]^target[j], b[j]^target[j]; x != y {
				if x > y {
					t.Fatalf("floodfill %d is farther than the next", i)
				}
				break
			}
		}
	}
	clock = now.Add(24 * time.Hour)
	if slices.Equal(today, db.Floodfills(key, nil)) {
		t.Error("the order is unchanged a day later")
	}
}

func TestFiles(t *testing.T) {
	dir := t.TempDir()
	db := New(Config{Network: 99})
	stock := filepath.Join(dir, "netDb", "rA")
	if err := os.MkdirAll(stock, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string][]byte{
		"routerInfo-x.dat": newRouter(t, "LR", time.Now()).info.Bytes(), "router.info": newRouter(t, "LR", time.Now()).info.Bytes(),
		"routerInfo-bad.dat": []byte("junk"), "notes.txt": newRouter(t, "LR", time.Now()).info.Bytes(),
	} {
		if err := os.WriteFile(filepath.Join(stock, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := db.Load(dir); n != 2 || err != nil {
		t.Errorf("Load of a stock router's directory = %d, %v; want 2", n, err)
	}
	file := filepath.Join(dir, "saved")
	if err := db.Save(file); err != nil {
		t.Fatal(err)
	}
	again := New(Config{Network: 99})
	if n, err := again.Load(file); n != 2 || err != nil {
		t.Errorf("Load of a saved file = %d, %v; want 2", n, err)
	}
	if _, err := again.Load(filepath.Join(dir, "nothing")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Load of a missing file = %v, want ErrNotExist", err)
	}
}

// TestPublish checks that a LeaseSet counts as published only once a floodfill other than the one
// that accepted it has it. Until then it is stored again.
func TestPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 4)
		signed, key := newLeaseSet(t)
		near := n.db.Floodfills(key, nil)
		n.all[near[0].Hash()].silent = true
		go func() { // the second closest floodfill accepts the LeaseSet, and floods it late
			time.Sleep(10 * time.Second)
			synctest.Wait()
			from, to := n.all[near[1].Hash()], n.all[near[2].Hash()]
			from.mu.Lock()
			s := from.entries[key]
			from.mu.Unlock()
			to.mu.Lock()
			to.entries[key] = s
			to.mu.Unlock()
		}()
		start := time.Now()
		if err := n.client.PublishLeaseSet(t.Context(), signed, n.route); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took < 10*time.Second {
			t.Errorf("PublishLeaseSet returned after %v, before another floodfill had the LeaseSet", took)
		}
		for _, clear := range []bool{false, true} {
			n.all[near[1].Hash()].cleartext = clear
			ls, err := n.client.FindLeaseSet(t.Context(), key, n.route)
			if err != nil || ls.Destination.Hash() != key {
				t.Errorf("FindLeaseSet = %v, %v; want the LeaseSet (cleartext reply: %v)", ls, err, clear)
			}
		}
	})
}

// TestResend checks that a store takes the route's second tunnel only if the first loses or refuses it.
func TestResend(t *testing.T) {
	for name, test := range map[string]struct {
		send    func(*i2p.RouterInfo, i2np.Message) error // nil if the first tunnel works
		resends int
	}{
		"works":   {nil, 0},
		"loses":   {func(*i2p.RouterInfo, i2np.Message) error { return nil }, 1},
		"refuses": {func(*i2p.RouterInfo, i2np.Message) error { return errors.New("no connection") }, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, resends := newNetwork(t, 4), 0
			signed, key := newLeaseSet(t)
			_, err := n.client.Store(t.Context(), key, i2p.StoreLeaseSet2, signed, func() (Route, error) {
				route, err := n.route()
				working := route.Send
				route.Resend = func(to *i2p.RouterInfo, m i2np.Message) error {
					resends++
					return working(to, m)
				}
				if test.send != nil {
					route.Send = test.send
				}
				return route, err
			})
			if err != nil || resends != test.resends {
				t.Errorf("first tunnel %s: Store = %v after %d resends, want nil after %d", name, err, resends, test.resends)
			}
		})
	}
}

// TestFindFollowsNames checks that unknown floodfills listed in a search reply are queried next.
func TestFindFollowsNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 1)
		signed, key := newLeaseSet(t)
		other := n.add(t, newRouter(t, "XfR", time.Now()), false)
		other.entries[key] = i2np.DatabaseStore{Key: key, Type: i2p.StoreLeaseSet2, Data: signed}
		for _, r := range n.all {
			if r != other {
				r.names = []i2p.Hash{other.info.Hash()}
				r.entries[other.info.Hash()] = i2np.DatabaseStore{Key: other.info.Hash(), Data: i2np.StoredRouterInfo(other.info)}
			}
		}
		if _, err := n.client.FindLeaseSet(t.Context(), key, n.route); err != nil {
			t.Error(err)
		}
		if n.db.Get(other.info.Hash()) == nil {
			t.Error("the listed floodfill was not added to the database")
		}
	})
}

// TestLies checks that false replies from floodfills only delay a lookup: the next floodfill is
// queried, and no forged entry is kept.
func TestLies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 6)
		signed, key := newLeaseSet(t)
		other, _ := newLeaseSet(t)
		forged := slices.Clone(signed)
		forged[len(forged)-1]++
		stranger := newRouter(t, "XR", time.Now()).info
		lies := []i2np.DatabaseStore{
			{Key: key, Type: i2p.StoreLeaseSet2, Data: forged},
			{Key: key, Type: i2p.StoreLeaseSet2, Data: other},
			{Key: key, Type: i2p.StoreLeaseSet2, Data: signed[:len(signed)/2]},
			{Key: key, Type: i2p.StoreRouterInfo, Data: i2np.StoredRouterInfo(stranger)},
		}
		near := n.db.Floodfills(key, nil)
		for i, lie := range lies {
			n.all[near[i].Hash()].entries[key] = lie
		}
		liar := n.all[near[len(lies)].Hash()]
		for i := range 200 { // list routers that do not exist
			liar.names = append(liar.names, i2p.Hash{1, byte(i)})
		}
		honest := n.all[near[len(lies)+1].Hash()]
		honest.entries[key] = i2np.DatabaseStore{Key: key, Type: i2p.StoreLeaseSet2, Data: signed}
		if ls, err := n.client.FindLeaseSet(t.Context(), key, n.route); err != nil || ls.Destination.Hash() != key {
			t.Errorf("FindLeaseSet = %v, %v; want the honest floodfill's LeaseSet", ls, err)
		}
		if n.queries > 20 {
			t.Errorf("%d queries to floodfills, want at most 20", n.queries)
		}

		wanted := newRouter(t, "XR", time.Now()).info
		near = n.db.Floodfills(wanted.Hash(), nil)
		for i, r := range near {
			served := stranger
			if i == 3 {
				served = wanted
			}
			n.all[r.Hash()].entries[wanted.Hash()] = i2np.DatabaseStore{Key: wanted.Hash(), Data: i2np.StoredRouterInfo(served)}
		}
		if ri, err := n.client.RefreshRouter(t.Context(), wanted.Hash(), n.route); err != nil || ri.Hash() != wanted.Hash() {
			t.Errorf("RefreshRouter failed or returned another router: %v", err)
		}
		if routers, _ := n.db.Len(); routers != 7 {
			t.Errorf("%d routers are known, want 7: the floodfills and the one that was looked up", routers)
		}
	})
}

func TestFindFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 10)
		if _, err := n.client.FindLeaseSet(t.Context(), i2p.Hash{9}, n.route); !errors.Is(err, ErrNotFound) {
			t.Errorf("FindLeaseSet = %v, want ErrNotFound", err)
		}
		if n.queries > maxQueries {
			t.Errorf("%d floodfills were queried, want at most %d", n.queries, maxQueries)
		}
		for _, r := range n.all {
			r.silent = true
		}
		if _, err := n.client.FindLeaseSet(t.Context(), i2p.Hash{9}, n.route); !errors.Is(err, ErrNoAnswer) {
			t.Errorf("FindLeaseSet with silent floodfills = %v, want ErrNoAnswer", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := n.client.FindLeaseSet(ctx, i2p.Hash{9}, n.route); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("FindLeaseSet with a short deadline = %v, want context.DeadlineExceeded", err)
		}
		if len(n.client.pendingLookups)+len(n.client.pendingStores)+len(n.tagged) != 0 {
			t.Error("queries are still registered after all lookups returned")
		}
	})
}

// BenchmarkFloodfills measures the choice of floodfills for a lookup, from a few thousand as in the
// public network.
func BenchmarkFloodfills(b *testing.B) {
	db := New(Config{Network: 99})
	for range 4000 {
		if err := db.Add(newRouter(b, "XfR", time.Now()).info); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		db.Floodfills(i2p.Hash{1}, nil)
	}
}
