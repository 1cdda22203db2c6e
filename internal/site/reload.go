package site

import (
	"time"

	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/cluster/reload"
)

// reloadRetryDelay is the first delay before another balancer is asked for orders.
const reloadRetryDelay = 200 * time.Millisecond

// serveReloads lets an operator reload the plugins of a Cluster's backend through the leader.
func (s *Site) serveReloads() error {
	if m := s.member; m != nil {
		d := dialer.Dialer{Dial: m.Dial, TLS: m.balancerTLS()}
		search := dialer.NewLeaderSearch(d, m.Balancers, reloadRetryDelay)
		search.Discover = m.Stored
		s.upkeep.Go(func() { reload.Serve(s.upkeep.ctx, d, search, s.spec.ReloadPlugin) })
	}
	return nil
}
