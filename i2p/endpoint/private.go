package endpoint

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/lru"
)

// A SignedFinder is a Router that can look up private sites.
type SignedFinder interface {
	// FindSigned returns the netDB's entry for a key, of any type, unverified and without the type
	// byte. It returns i2p.ErrNotFound if there is none.
	FindSigned(ctx context.Context, key i2p.Hash) ([]byte, error)
}

// privateSites remembers the private sites that were found by their b33 address, so that they are never
// looked up by their hash. No other lock is acquired while mu is held.
type privateSites struct {
	mu         sync.Mutex
	clientKeys []blind.Key // only appended to
	addresses  lru.Cache[i2p.Hash, blind.Address]
	hashes     lru.Cache[blind.Address, i2p.Hash]
}

// AddClientKey adds an X25519 private key or a pre-shared key, with which FindPrivate opens the LeaseSets
// of private sites. Keys are tried locally, so a site learns nothing of the others.
func (e *Endpoint) AddClientKey(key [32]byte) {
	e.private.mu.Lock()
	defer e.private.mu.Unlock()
	e.private.clientKeys = append(e.private.clientKeys, key)
}

// FindPrivate is like Find for a b33 address, and returns the Destination's hash. If the site lists its
// clients, a key from AddClientKey must be among them.
func (e *Endpoint) FindPrivate(ctx context.Context, b33 string) (i2p.Hash, error) {
	address, err := blind.ParseAddress(b33)
	if err != nil {
		return i2p.Hash{}, err
	}
	sites := &e.private
	sites.mu.Lock()
	remote, known := sites.hashes.Get(address)
	if known {
		sites.addresses.Put(remote, address)
	}
	sites.mu.Unlock()
	if known {
		return remote, e.Find(ctx, remote)
	}
	ls, err := e.queryRouters(ctx, e.privateQuery(address))
	if err != nil {
		return i2p.Hash{}, err
	}
	remote = ls.Destination.Hash()
	sites.mu.Lock()
	sites.addresses.Put(remote, address)
	sites.hashes.Put(address, remote)
	sites.mu.Unlock()
	return remote, e.addLeaseSet(ls)
}

// A query looks up a LeaseSet through one router.
type query func(context.Context, Router) (*i2p.LeaseSet2, error)

// queryFor returns the query that finds a peer's LeaseSet. known is its last LeaseSet, or nil.
func (e *Endpoint) queryFor(remote i2p.Hash, known *i2p.LeaseSet2) query {
	e.private.mu.Lock()
	address, private := e.private.addresses.Get(remote)
	e.private.mu.Unlock()
	if !private && known != nil && known.Flags&i2p.FlagBlinded != 0 {
		var err error
		address, err = blind.AddressOf(known.Destination, false)
		private = err == nil
	}
	if private {
		return e.privateQuery(address)
	}
	return func(ctx context.Context, r Router) (*i2p.LeaseSet2, error) { return r.FindLeaseSet(ctx, remote) }
}

func (e *Endpoint) privateQuery(address blind.Address) query {
	return func(ctx context.Context, r Router) (*i2p.LeaseSet2, error) {
		finder, ok := r.(SignedFinder)
		if !ok {
			return nil, fmt.Errorf("the router cannot look up encrypted LeaseSets: %w", i2p.ErrUnsupported)
		}
		e.private.mu.Lock()
		keys := e.private.clientKeys
		e.private.mu.Unlock()
		return address.Find(ctx, time.Now(), keys, finder.FindSigned)
	}
}
