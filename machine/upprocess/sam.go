package upprocess

import (
	"slices"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/samport"
)

// surroundings returns what a site's service sam needs of the process.
func (p *Process) surroundings(s *Site) samport.Surroundings {
	return samport.Surroundings{
		Address: s.Address,
		IsSite:  p.isSite,
		Routers: func() []onelease.Router { return routersOf(p.routers.current()) },
	}
}

// isSite reports whether a Destination is a site of this process, or of its cluster.
func (p *Process) isSite(destination i2p.Hash) bool {
	if p.machine != nil {
		if _, known := p.machine.Node().Store().State().Destinations[destination]; known {
			return true
		}
	}
	sites := slices.Concat(p.Sites(), p.removedSites())
	return slices.ContainsFunc(sites, func(s *Site) bool { return s.b32 == destination.Base32() })
}
