package i2pd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/operator/webconsole"
)

// ErrNotFound means that a router's netDB has no LeaseSet for a hash.
var ErrNotFound = errors.New("no such LeaseSet in the netDB")

// LookupLeaseSet returns the LeaseSet that this floodfill holds for the Destination's hash, or
// ErrNotFound. i2pd does not show the publication time. Expires is the publication time plus the
// LeaseSet's expiry offset.
func (r *Router) LookupLeaseSet(ctx context.Context, hash [32]byte) (webconsole.LeaseSet, error) {
	all, err := r.LeaseSets(ctx)
	if err != nil {
		return webconsole.LeaseSet{}, err
	}
	if ls, ok := all[hash]; ok {
		return ls, nil
	}
	return webconsole.LeaseSet{}, fmt.Errorf("%s: %w", r, ErrNotFound)
}

// LeaseSets returns all LeaseSets that this floodfill holds, by Destination hash. A router that is
// not a floodfill holds none.
func (r *Router) LeaseSets(ctx context.Context) (map[[32]byte]webconsole.LeaseSet, error) {
	page, err := webconsole.Get(ctx, r.HTTPAddr(), time.UTC)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r, err)
	}
	return page.LeaseSets, nil
}

// LookupLeaseSet returns the LeaseSet that each floodfill holds for the hash, by router index.
// Floodfills that do not hold it or are not running are omitted.
func (n *Network) LookupLeaseSet(ctx context.Context, hash [32]byte) map[int]webconsole.LeaseSet {
	found := make(map[int]webconsole.LeaseSet)
	for _, r := range n.Floodfills() {
		if ls, err := r.LookupLeaseSet(ctx, hash); err == nil {
			found[r.index] = ls
		}
	}
	return found
}
