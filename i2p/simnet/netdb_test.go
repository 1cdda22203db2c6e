package simnet_test

import (
	"bytes"
	"crypto/ecdh"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/testkit"
)

// A holder is a client whose LeaseSets the test installs without waiting for a request.
type holder struct {
	*testClient
	leases []i2p.Lease
	key    *ecdh.PrivateKey // key of the last push
}

// newHolder returns a holder that has received its first LeaseSet request.
func newHolder(t *testing.T, r *simnet.Router, options i2p.Mapping) *holder {
	h := &holder{testClient: dial(t, r, testkit.Keys(t))}
	options["inbound.quantity"] = "1"
	h.start()
	h.create(options)
	h.leases = h.waitRequest(1)
	return h
}

// push installs a LeaseSet with a new key and the given publication date, and returns it.
func (h *holder) push(at time.Time) []byte {
	h.key = newX25519()
	raw := signLeases(h.t, h.keys, h.key, at, h.leases)
	h.install(raw, h.key)
	return raw
}

func (h *holder) hash() i2p.Hash { return h.keys.Destination.Hash() }

// netDBHas reports whether the netDB entry for h is exactly raw.
func netDBHas(n *simnet.Network, h i2p.Hash, raw []byte) bool {
	got, ok := n.Lookup(h)
	return ok && bytes.Equal(got, raw)
}

func TestVerifyByBytesRepublishes(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		h := newHolder(t, r, i2p.Mapping{})
		newer := h.push(time.Now())
		time.Sleep(30 * time.Second)
		// Another publisher of the same Destination has an older LeaseSet.
		other := &holder{testClient: dial(t, n.NewRouter(simnet.RouterConfig{}), h.keys)}
		other.start()
		other.create(i2p.Mapping{"inbound.quantity": "1"})
		other.leases = other.waitRequest(1)
		other.push(time.Now().Add(-time.Minute))
		time.Sleep(5 * time.Minute)
		s := n.Stats()
		if s.Refused < 2 || s.Publishes != 1 {
			t.Errorf("%d stores accepted and %d refused in 5 minutes, want 1 accepted and repeated attempts by the other publisher", s.Publishes, s.Refused)
		}
		if !netDBHas(n, h.hash(), newer) {
			t.Error("an older LeaseSet replaced the newer one")
		}
	})
}

func TestNetDBTakesOnlyNewer(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		h := newHolder(t, r, i2p.Mapping{})
		begin := time.Now()
		first := h.push(begin)
		time.Sleep(25 * time.Second)
		h.push(time.Now().Add(2*time.Minute + 10*time.Second))
		time.Sleep(time.Second)
		if !netDBHas(n, h.hash(), first) {
			t.Error("netDB accepted a LeaseSet dated more than 2 minutes ahead")
		}
		time.Sleep(25 * time.Second)
		newer := h.push(time.Now())
		time.Sleep(22 * time.Second) // the refused LeaseSet may be awaiting a retry
		if !netDBHas(n, h.hash(), newer) {
			t.Error("netDB did not accept a newer LeaseSet")
		}
		for _, f := range n.Floodfills()[:2] {
			f.SetDown(true)
		}
		if !netDBHas(n, h.hash(), newer) {
			t.Error("LeaseSet is missing with two floodfills down, want it flooded to others")
		}
		time.Sleep(11 * time.Minute)
		if _, ok := n.Lookup(h.hash()); ok {
			t.Error("LeaseSet is still in the netDB after it expired")
		}
	})
}

func TestDontPublish(t *testing.T) {
	for _, c := range []struct {
		profile simnet.Profile
		value   string
		want    bool
	}{
		{simnet.I2PD245, "true", false}, {simnet.I2PD245, "false", true},
		{simnet.I2PD258, "true", true}, {simnet.I2PD258, "false", false},
		{simnet.JavaI2P, "true", false}, {simnet.JavaI2P, "false", true},
	} {
		t.Run(c.profile.Name+" "+c.value, func(t *testing.T) {
			inNetwork(t, c.profile, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
				h := newHolder(t, r, i2p.Mapping{"i2cp.dontPublishLeaseSet": c.value})
				h.push(time.Now())
				time.Sleep(10 * time.Second)
				if _, ok := n.Lookup(h.hash()); ok != c.want {
					t.Errorf("published = %v, want %v", ok, c.want)
				}
			})
		})
	}
}

func TestUnpublishedFlagErases(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		h := newHolder(t, r, i2p.Mapping{})
		h.push(time.Now())
		time.Sleep(25 * time.Second)
		key := newX25519()
		ls := &i2p.LeaseSet2{Destination: h.keys.Destination, Published: time.Now(), Expires: time.Now().Add(time.Minute),
			Flags: i2p.FlagUnpublished, Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: key.PublicKey().Bytes()}}}
		raw, err := ls.Sign(h.keys)
		if err != nil {
			t.Fatal(err)
		}
		h.install(raw, key)
		time.Sleep(time.Second)
		if f := closest(n, h.hash()); f != nil {
			if _, ok := f.Lookup(h.hash()); ok {
				t.Error("netDB entry exists after an unpublished LeaseSet was stored, want it erased")
			}
		}
	})
}

// closest returns the floodfill that is queried first for key.
func closest(n *simnet.Network, key i2p.Hash) *simnet.Floodfill {
	var best *simnet.Floodfill
	var minDistance i2p.Hash
	for _, f := range n.Floodfills() {
		d := f.Hash()
		for i := range d {
			d[i] ^= key[i]
		}
		if best == nil || bytes.Compare(d[:], minDistance[:]) < 0 {
			best, minDistance = f, d
		}
	}
	return best
}

func TestFailedFirstPublish(t *testing.T) {
	for _, c := range []struct {
		profile simnet.Profile
		retried bool
	}{{simnet.I2PD245, false}, {simnet.I2PD258, true}} {
		t.Run(c.profile.Name, func(t *testing.T) {
			inNetwork(t, c.profile, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
				h := newHolder(t, r, i2p.Mapping{})
				if !r.FailNextPublish(h.hash()) {
					t.Fatal("FailNextPublish did not find the Destination")
				}
				h.push(time.Now())
				time.Sleep(time.Minute)
				if _, ok := n.Lookup(h.hash()); ok != c.retried {
					t.Errorf("published within a minute = %v, want %v", ok, c.retried)
				}
			})
		})
	}
}

func TestLookupOnlyOfPublished(t *testing.T) {
	inNetwork(t, simnet.I2PD258, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
		public := n.NewRemote(simnet.RemoteConfig{Published: true})
		private := n.NewRemote(simnet.RemoteConfig{})
		time.Sleep(30 * time.Second)
		if err := private.Send(public.Destination().Hash(), 1, 2, 18, []byte("x")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if _, ok := n.Lookup(private.Destination().Hash()); ok {
			t.Error("netDB has a LeaseSet that was never published")
		}
		if _, ok := public.LeaseSet(private.Destination().Hash()); !ok {
			t.Error("recipient did not get the bundled LeaseSet")
		}
	})
}

// A publisher is a holder that installs LeaseSets at given times.
type publisher struct {
	*holder
	n     *simnet.Network
	begin time.Time
	last  []byte
}

// withPublisher runs f for each i2pd version, with a publisher that has just installed its first
// LeaseSet.
func withPublisher(t *testing.T, f func(p *publisher)) {
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
		t.Run(profile.Name, func(t *testing.T) {
			inNetwork(t, profile, func(t *testing.T, n *simnet.Network, r *simnet.Router) {
				p := &publisher{holder: newHolder(t, r, i2p.Mapping{}), n: n}
				time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
				p.begin = time.Now()
				p.pushAt(0)
				f(p)
			})
		})
	}
}

func (p *publisher) sleepTo(at time.Duration) { time.Sleep(time.Until(p.begin.Add(at))) }

func (p *publisher) pushAt(at time.Duration) {
	p.sleepTo(at)
	p.last = p.push(time.Now())
}

// publishedAt checks that the last LeaseSet reaches the netDB at the given time.
func (p *publisher) publishedAt(at time.Duration) {
	p.t.Helper()
	p.sleepTo(at - 10*time.Millisecond)
	early := netDBHas(p.n, p.hash(), p.last)
	p.sleepTo(at + 500*time.Millisecond)
	if early || !netDBHas(p.n, p.hash(), p.last) {
		p.t.Errorf("LeaseSet was not published at %v (published earlier: %v)", at, early)
	}
}

func TestPublishAtOnce(t *testing.T) {
	withPublisher(t, func(p *publisher) {
		p.publishedAt(0)
		p.pushAt(20 * time.Second)
		p.publishedAt(20 * time.Second)
	})
}

// TestPublishTooSoon checks that a LeaseSet that is installed too soon waits for a full interval,
// and that the next one restarts the interval. A LeaseSet that is installed a full interval after
// the last store is sent immediately, even if another is waiting.
func TestPublishTooSoon(t *testing.T) {
	withPublisher(t, func(p *publisher) {
		p.pushAt(5 * time.Second)
		p.pushAt(15 * time.Second)
		p.publishedAt(35 * time.Second)
		p.pushAt(50 * time.Second)
		p.pushAt(56 * time.Second)
		p.publishedAt(56 * time.Second)
	})
}

// TestPublishedAgainByTimer checks that a timer left running republishes the same LeaseSet later,
// which delays a LeaseSet installed 21 s after the previous one.
func TestPublishedAgainByTimer(t *testing.T) {
	withPublisher(t, func(p *publisher) {
		p.pushAt(5 * time.Second)  // starts a timer that fires at 25 s and 45 s
		p.pushAt(21 * time.Second) // published immediately
		p.publishedAt(21 * time.Second)
		p.sleepTo(46 * time.Second)
		if s := p.n.Stats(); s.Publishes != 2 || s.Refused != 1 {
			p.t.Errorf("%d stores accepted and %d refused, want 2 accepted and the repeat of the second refused", s.Publishes, s.Refused)
		}
		p.pushAt(47 * time.Second)
		p.publishedAt(67 * time.Second)
		for _, at := range []time.Duration{68, 89, 110} { // each 1 s after a store
			p.pushAt(at * time.Second)
			p.publishedAt((at + 20) * time.Second)
		}
		p.pushAt(171 * time.Second) // 41 s after a store
		p.publishedAt(171 * time.Second)
	})
}

// TestPublishWhileUnconfirmed checks that a LeaseSet installed during an unconfirmed store is
// ignored at first. Verification detects it, and it then has to wait for the publication interval.
func TestPublishWhileUnconfirmed(t *testing.T) {
	withPublisher(t, func(p *publisher) {
		p.sleepTo(20 * time.Millisecond)
		p.last = p.push(p.begin.Add(time.Second))
		p.sleepTo(25 * time.Second)
		if netDBHas(p.n, p.hash(), p.last) {
			p.t.Fatal("LeaseSet was published before verification")
		}
		p.sleepTo(32 * time.Second)
		if !netDBHas(p.n, p.hash(), p.last) {
			p.t.Error("LeaseSet was not published after verification and the interval")
		}
	})
}

// TestPublishOfAnswerCounts checks that the answer to a lease request is published too, even if it
// is unchanged.
func TestPublishOfAnswerCounts(t *testing.T) {
	withPublisher(t, func(p *publisher) {
		p.sleepTo(25 * time.Second)
		p.install(p.last, p.key)
		p.pushAt(40 * time.Second)
		p.publishedAt(60 * time.Second)
	})
}
