package netsim

import (
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/cluster/privacy"
	"github.com/onelease/onelease/internal/protocol/blind"
	"github.com/onelease/onelease/internal/testkit"
)

// maxEntryAhead is how far in the future a floodfill accepts the date of an encrypted LeaseSet.
const maxEntryAhead = 2 * time.Minute

func (p *peer) storeEncryptedLocked(s i2np.DatabaseStore) {
	e := testkit.Must(blind.Parse(s.Data))
	if time.Until(e.Published) <= maxEntryAhead {
		p.floodLocked(e.Key, leaseSet{&i2p.LeaseSet2{Published: e.Published, Expires: e.Expires}, s.Type, s.Data})
	}
}

// NewPrivateSite is like NewSite for a site with encrypted LeaseSets, whose visitors are authorised.
func (n *Network) NewPrivateSite(routers ...*router.Router) *Site {
	s := n.newSite(routers)
	s.private = testkit.Must(privacy.Apply(n.t.Context(), s.store, s.Keys, privacy.Change{Auth: blind.PSK})).Site(s.Keys)
	s.StartBalancer()
	return s
}

// Lookup returns the site's LeaseSet, or nil, as found by a stock router whose clock has the given
// error. Such a router asks only for the blinded key of its own date.
func (s *Site) Lookup(clockOffset time.Duration) *i2p.LeaseSet2 {
	if s.private == nil {
		return s.n.LookupWithClock(s.Keys.Destination.Hash(), clockOffset)
	}
	now := time.Now().Add(clockOffset)
	found := s.n.lookup(s.private.Address().StoreKey(now), now)
	if found.signed == nil {
		return nil
	}
	return testkit.Must(s.private.Open(testkit.Must(blind.Parse(found.signed))))
}
