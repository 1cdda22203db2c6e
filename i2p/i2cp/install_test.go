package i2cp

import (
	"bytes"
	"crypto/ecdh"
	"errors"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

func TestInstallOrder(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		signed, keys := leaseSet(t, time.Now(), nil)
		if err := r.InstallLeaseSet(signed, keys); err != ErrNoSession {
			r.Errorf("InstallLeaseSet before a session = %v, want ErrNoSession", err)
		}
		end := r.establish()
		if err := r.InstallLeaseSet(signed, keys); err != ErrTooEarly {
			r.Errorf("InstallLeaseSet before a request = %v, want ErrTooEarly", err)
		}
		end.send(RequestVariableLeaseSet{testSession, testLeases()})
		if leases := next[[]i2p.Lease](r); len(leases) != 1 || leases[0].Tunnel != 2 {
			r.Errorf("requested leases = %+v, want 1 lease with tunnel 2", leases)
		}
		r.mustInstall(end, signed, keys)
		r.mustInstall(end, signed, keys) // repeating the same LeaseSet is allowed
		newer, _ := leaseSet(t, time.Now().Add(time.Second), nil)
		r.mustInstall(end, newer, keys) // so is an unsolicited one
		if err := r.InstallLeaseSet(signed, keys); !errors.Is(err, ErrNotNewer) {
			r.Errorf("InstallLeaseSet of an older LeaseSet = %v, want ErrNotNewer", err)
		}
		twin, _ := leaseSet(t, time.Now().Add(time.Second), func(ls *i2p.LeaseSet2) { ls.Leases = nil })
		if err := r.InstallLeaseSet(twin, keys); !errors.Is(err, ErrNotNewer) {
			r.Errorf("InstallLeaseSet of a different LeaseSet with the same date = %v, want ErrNotNewer", err)
		}
		end.conn.Close()
		next[down](r)
		end = r.ready()
		if err := r.InstallLeaseSet(signed, keys); !errors.Is(err, ErrNotNewer) {
			r.Errorf("InstallLeaseSet of an older LeaseSet after a reconnect = %v, want ErrNotNewer", err)
		}
		r.mustInstall(end, newer, keys) // the latest LeaseSet may be reused on a new connection
	})
}

// TestInstallTooEarlyAgain checks that, after a reconnect, a LeaseSet is again refused before the
// router's first request, since the router's 10 s timeout starts over.
func TestInstallTooEarlyAgain(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		r.ready().conn.Close()
		next[down](r)
		r.establish()
		signed, keys := leaseSet(t, time.Now(), nil)
		if err := r.InstallLeaseSet(signed, keys); err != ErrTooEarly {
			r.Errorf("InstallLeaseSet before the second connection's request = %v, want ErrTooEarly", err)
		}
	})
}

// mustInstall installs a LeaseSet, and checks that the router receives it.
func (r *rig) mustInstall(end *routerEnd, signed []byte, keys []PrivateKey) {
	r.Helper()
	if err := r.InstallLeaseSet(signed, keys); err != nil {
		r.Fatal(err)
	}
	m, err := ParseCreateLeaseSet2(end.expect(TypeCreateLeaseSet2))
	if err != nil || !bytes.Equal(m.LeaseSet, signed) {
		r.Fatalf("CreateLeaseSet2 = %+v, %v; want the installed LeaseSet", m, err)
	}
}

// withDates returns a function that sets the dates of a LeaseSet relative to now.
func withDates(now time.Time, published, expires time.Duration) func(*i2p.LeaseSet2) {
	return func(ls *i2p.LeaseSet2) { ls.Published, ls.Expires = now.Add(published), now.Add(expires) }
}

func TestCheckLeaseSet(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	other, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name    string
		change  func(*i2p.LeaseSet2)
		corrupt func(signed []byte, keys []PrivateKey) ([]byte, []PrivateKey)
		good    bool
	}{
		{name: "good", good: true},
		{name: "no leases", change: func(ls *i2p.LeaseSet2) { ls.Leases = nil }, good: true},
		{name: "expires in 12 minutes", change: withDates(now, 2*time.Minute, 12*time.Minute), good: true},
		{name: "expires later", change: withDates(now, 2*time.Minute, 12*time.Minute+time.Second)},
		{name: "expires in a second", change: withDates(now, -10*time.Minute, time.Second), good: true},
		{name: "expired", change: withDates(now, -10*time.Minute, 0)},
		{name: "lease ends in 12 minutes", change: func(ls *i2p.LeaseSet2) { ls.Leases[0].End = now.Add(12 * time.Minute) }, good: true},
		{name: "lease ends later", change: func(ls *i2p.LeaseSet2) { ls.Leases[0].End = now.Add(12*time.Minute + time.Second) }},
		{name: "another public key", change: func(ls *i2p.LeaseSet2) { ls.Keys[0].Key = make([]byte, 32) }},
		{name: "another type of key", corrupt: func(b []byte, k []PrivateKey) ([]byte, []PrivateKey) { k[0].Type = i2p.CryptoElGamal; return b, k }},
		{name: "too few private keys", corrupt: func(b []byte, k []PrivateKey) ([]byte, []PrivateKey) { return b, nil }},
		{name: "short private key", corrupt: func(b []byte, k []PrivateKey) ([]byte, []PrivateKey) { k[0].Key = k[0].Key[:31]; return b, k }},
		{name: "bad signature", corrupt: func(b []byte, k []PrivateKey) ([]byte, []PrivateKey) { b[len(b)-1] ^= 1; return b, k }},
		{name: "changed", corrupt: func(b []byte, k []PrivateKey) ([]byte, []PrivateKey) { b[395] ^= 1; return b, k }},
		{name: "truncated", corrupt: func(b []byte, k []PrivateKey) ([]byte, []PrivateKey) { return b[:len(b)-1], k }},
		{name: "too long", corrupt: func(b []byte, k []PrivateKey) ([]byte, []PrivateKey) { return append(b, 0), k }},
		{name: "empty", corrupt: func(b []byte, k []PrivateKey) ([]byte, []PrivateKey) { return nil, k }},
	} {
		signed, keys := leaseSet(t, now, func(ls *i2p.LeaseSet2) {
			ls.Leases = []i2p.Lease{{End: now.Add(5 * time.Minute)}}
			if c.change != nil {
				c.change(ls)
			}
		})
		if c.corrupt != nil {
			signed, keys = c.corrupt(signed, keys)
		}
		_, err := checkLeaseSet(signed, keys, testKeys.Destination, now)
		if c.good != (err == nil) || (err != nil && !errors.Is(err, ErrInvalidLeaseSet)) {
			t.Errorf("%s: checkLeaseSet = %v, want valid: %v, or else ErrInvalidLeaseSet", c.name, err, c.good)
		}
	}
	signed, keys := leaseSet(t, now, func(ls *i2p.LeaseSet2) { ls.Leases = nil })
	if _, err := checkLeaseSet(signed, keys, other.Destination, now); !errors.Is(err, ErrInvalidLeaseSet) {
		t.Errorf("checkLeaseSet for another Destination = %v, want ErrInvalidLeaseSet", err)
	}
}

// TestInstallByRouterClock checks that the dates of a LeaseSet are validated against the router's
// clock.
func TestInstallByRouterClock(t *testing.T) {
	bubble(t, nil, func(r *rig) {
		end := r.ready()
		signed, keys := leaseSet(t, time.Now(), nil)
		end.send(SetDate{time.Now().Add(20 * time.Minute), Version})
		end.send(RequestVariableLeaseSet{testSession, testLeases()}) // ensures that SetDate has been processed
		next[[]i2p.Lease](r)
		if err := r.InstallLeaseSet(signed, keys); !errors.Is(err, ErrInvalidLeaseSet) {
			r.Errorf("InstallLeaseSet of a LeaseSet that has expired by the router's clock = %v, want ErrInvalidLeaseSet", err)
		}
	})
}

func TestPrivateKeyIsNotPrinted(t *testing.T) {
	private, err := ecdh.X25519().NewPrivateKey(bytes.Repeat([]byte{0x41}, 32))
	if err != nil {
		t.Fatal(err)
	}
	key := PrivateKey{i2p.CryptoX25519, private.Bytes()}
	for _, s := range []string{key.String(), key.GoString()} {
		if bytes.Contains([]byte(s), []byte("AAAA")) || bytes.Contains([]byte(s), []byte("65 65")) {
			t.Errorf("%q reveals the key", s)
		}
	}
}
