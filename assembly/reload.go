package assembly

import (
	"time"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/reload"
)

// orderRetryDelay is the first delay before another balancer is asked for orders.
const orderRetryDelay = 200 * time.Millisecond

// orderSearch returns the search for the leader that gives a Cluster's backend its orders.
func (s *Site) orderSearch() dialer.LeaderSearch {
	m := s.member
	return dialer.LeaderSearch{
		Dialer:    dialer.Dialer{Dial: m.Dial, TLS: m.balancerTLS()},
		Balancers: m.Balancers,
		Discover:  m.Stored,
		MinDelay:  orderRetryDelay,
	}
}

// serveReloads lets an operator reload the plugins of a Cluster's backend through the leader.
func (s *Site) serveReloads() error {
	if s.member != nil {
		search := s.orderSearch()
		s.upkeep.Go(func() { reload.Serve(s.upkeep.ctx, search, s.spec.ReloadPlugin) })
	}
	return nil
}
