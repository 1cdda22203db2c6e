package fleet

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/leaseplan"
)

var errNotEncrypted = errors.New("the site has become private, and its LeaseSet is not encrypted yet")

// Republish signs and publishes a LeaseSet without the usual delay, even if no lease has changed.
func (f *Fleet) Republish() {
	f.plan.Presume(false) // the netDB's entry has other clients
	f.plan.Invalidate()
	f.update(func() { f.renewalUrgent = true })
}

// privateSite returns Config.Private's result, which is nil for a public Destination.
func (f *Fleet) privateSite() (*blind.Site, error) {
	if f.config.Private == nil {
		return nil, nil
	}
	return f.config.Private()
}

// publish has a router store a LeaseSet in the netDB. It is the only path there. The router of a private
// Destination receives only the encrypted entries.
func (f *Fleet) publish(ctx context.Context, r *router, ls *leaseplan.Signed) error {
	site, err := f.privateSite()
	switch {
	case err != nil:
		return err
	case site == nil:
		return f.store(ctx, r, ls, ls.Bytes)
	case len(ls.Encrypted) == 0:
		return errNotEncrypted
	}

	var stores errgroup.Group // one entry's failure does not cancel the other
	for _, entry := range ls.Encrypted {
		stores.Go(func() error { return f.store(ctx, r, ls, entry.Bytes) })
	}
	return stores.Wait()
}

// findDestination looks up the Fleet's Destination. A private one is looked up by its blinded key only.
func (f *Fleet) findDestination(ctx context.Context, destination i2p.Hash, now time.Time, lookup blind.LookupFunc) (*i2p.LeaseSet2, error) {
	site, err := f.privateSite()
	switch {
	case err != nil:
		return nil, err
	case site == nil:
		return leaseplan.Find(ctx, destination, lookup)
	}

	entry, err := blind.Lookup(ctx, site.Address().StoreKey(now), lookup)
	if err != nil {
		return nil, err
	}
	ls, err := site.Open(entry)
	if errors.Is(err, blind.ErrNotAuthorized) { // another program has the keys; only the dates are known
		return &i2p.LeaseSet2{
			Destination: site.Keys.Destination,
			Published:   entry.Published,
			Expires:     entry.Expires,
		}, nil
	}
	return ls, err
}
