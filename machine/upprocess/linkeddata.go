package upprocess

import (
	"fmt"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/safeguard"
	"github.com/onelease/onelease/machine/serviceset"
)

// A linked program's data has a name that the operator has never written. This file keeps a plugin that succeeds the
// program from starting without it.

// linkedDataLosses returns the data of linked programs that a site's plugins would not use.
func (c *Config) linkedDataLosses(site SiteConfig) (losses []safeguard.Loss) {
	for _, text := range serviceset.LinkedDataLosses(SiteDir(c.Dir, site.Name), site.Services) {
		losses = append(losses, safeguard.Loss{Name: dataLoss, Text: "site " + site.Called() + ": " + text})
	}
	return losses
}

// checkLinkedData refuses such a loss at a start or a reload. The plan of a revision has asked for its own sites.
func (c *Config) checkLinkedData() error {
	for _, site := range c.sites() {
		if losses := c.linkedDataLosses(site); len(losses) > 0 && !site.deployed {
			return userfile.Mistake(fmt.Errorf("%s: to start without it, move that directory away", losses[0].Text))
		}
	}
	return nil
}
