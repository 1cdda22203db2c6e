package leaseplan

import (
	"context"
	"fmt"

	"github.com/onelease/onelease/i2p"
)

// Find looks up a Destination through an untrusted router and verifies the result.
func Find(ctx context.Context, destination i2p.Hash, lookup func(context.Context, i2p.Hash) ([]byte, error)) (*i2p.LeaseSet2, error) {
	signed, err := lookup(ctx, destination)
	if err != nil {
		return nil, err
	}
	ls, _, err := i2p.ParseLeaseSet2(signed)
	switch {
	case err != nil:
		return nil, err
	case ls.OfflineExpired():
		return nil, fmt.Errorf("LeaseSet with an expired offline signature: %w", i2p.ErrInvalid)
	case ls.Destination.Hash() != destination:
		return nil, fmt.Errorf("the router returned another Destination's LeaseSet: %w", i2p.ErrInvalid)
	}
	return ls, ls.Verify()
}
