package upprocess

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/serviceset"
)

// This file refuses plugins that cannot be confined before they are started, and says when a revision changes their network.

// CheckConfinement returns an error if a plugin of c, or of the revision in force, would not start on this machine because
// it cannot be confined. Check omits that, since a start must still serve the other sites.
func (c Config) CheckConfinement() error {
	c, err := c.complete()
	if err != nil {
		return err
	}
	inForce, err := c.InForce()
	if errors.Is(err, fs.ErrPermission) { // a revision may have replaced the file's sites
		return nil
	}
	if err != nil {
		return err
	}
	return inForce.checkConfinement(!confine.IsOwn(c.Dir))
}

func (c *Config) checkConfinement(forOtherUser bool) error {
	for _, site := range c.sites() {
		services := serviceset.Config{Services: site.Services, Dir: SiteDir(c.Dir, site.Name), Plugins: c.Plugins}
		if err := services.CheckConfinement(c.Secrets(), forOtherUser); err != nil {
			return fmt.Errorf("site %s: %w", site.Called(), err)
		}
	}
	return nil
}

// keepsNetwork reports whether a service of a revision has the network only because its release lacked allow-network.
func keepsNetwork(m *revision.Manifest, s serviceset.Service) bool {
	return s.IsOffline() && !m.DeniesNetwork
}

// networkNotes returns a plan's lines about the plugins whose network the definition does not show.
func networkNotes(prev, next SiteConfig) (notes []string) {
	for _, service := range next.Services {
		hasKeptNetwork := func(old serviceset.Service) bool { return old.Name == service.Name && old.KeepsNetwork }
		subject := "site " + next.Called() + ": service " + service.Name

		switch {
		case service.KeepsNetwork:
			notes = append(notes, subject+" has the network without allow-network, since this revision was made by Onelease 0.12 or earlier")
		case service.IsOffline() && slices.ContainsFunc(prev.Services, hasKeptNetwork):
			notes = append(notes, subject+" loses the network, which it has kept from Onelease 0.12 or earlier; "+
				"if it needs that, add allow-network = true to the service")
		}
	}
	return notes
}
