package netdb

import (
	"context"
	"crypto/rand"
	"slices"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// A floodfill is confirmed if minWitnesses of the witnesses that were asked for a key refer to it.
const witnesses, minWitnesses = 3, 2

// ConfirmFloodfills is like DiscoverFloodfills for a client that knows no floodfill it can rely on.
// It asks floodfills of untrusted, in different networks, for those near a random key, and adds the
// ones that several of them refer to. A single floodfill therefore cannot plant any.
func (c *Client) ConfirmFloodfills(ctx context.Context, untrusted *Database, route func() (Route, error)) (int, error) {
	var key i2p.Hash
	rand.Read(key[:])
	l := c.newLookup(key, i2np.LookupRouterInfo, route)
	defer l.close()
	l.floodfills = untrusted.selection(key)
	l.budget = witnesses
	for range witnesses {
		l.queryNext()
	}
	referrals := map[i2p.Hash]int{}
	for {
		r, ok := l.receive(ctx, l.lateDeadline())
		switch {
		case !ok && len(referrals) == 0:
			return 0, l.failure
		case !ok:
			return l.added, nil
		case !r.attributed:
		case r.Type == i2np.TypeSearchReply && r.query.key == key:
			l.fetchConfirmed(r, referrals)
		case r.Type == i2np.TypeDatabaseStore && r.query.key != key:
			l.handle(r)
		}
	}
}

// fetchConfirmed counts the routers that a witness refers to, and requests the RouterInfos of those
// that its reply confirms.
func (l *lookup) fetchConfirmed(r reply, referrals map[i2p.Hash]int) {
	hints, err := i2np.ParseSearchReply(r.Body)
	if err != nil {
		return
	}
	routers := hints.Peers[:min(len(hints.Peers), maxReferrals)]
	for i, router := range routers {
		if slices.Contains(routers[:i], router) {
			continue
		}
		referrals[router]++
		if referrals[router] == minWitnesses && l.db.Get(router) == nil {
			// If the request fails, the router stays unknown.
			_, _ = l.sendLookup(r.query.to, i2np.DatabaseLookup{Key: router, Kind: i2np.LookupRouterInfo}, r.query.route)
		}
	}
}
