package routerprocess

import (
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/monitor/admin"
)

// AddEmbedded adds the checks and metrics of a router that is embedded in another node, unless r is
// nil. The checks are advisory, because the node's own checks determine whether it is serving.
func AddEmbedded(s *admin.Snapshot, name string, r *router.Router) {
	if r == nil {
		return
	}
	health := Health(r.Status())
	s.Join(health, name)
	for _, c := range health.Checks {
		s.Advise(c.Name+" "+name, c.OK, c.Text, c.Text)
	}
}
