package netsim

import (
	"time"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/testkit"
)

// NewPrivateSite is like NewSite for a site with encrypted LeaseSets, whose visitors are authorised.
func (n *Network) NewPrivateSite(routers ...*router.Router) *Site {
	s := n.newSite(n.NewKeys(), routers)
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
