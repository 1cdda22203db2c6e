package upprocess

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file decides which names are new. Those that an earlier release has accepted keep working.

// checkNewNames checks the names of new sites, and of a new machine and its routers.
func (c *Config) checkNewNames() error {
	for _, s := range c.sites() {
		if err := c.checkNewSiteName(s.Name); err != nil {
			return err
		}
	}

	isMember := userfile.Exists(filepath.Join(c.Dir, nodedir.FileName))
	if isMember {
		return nil
	}
	if err := nodename.CheckNew(c.Name); err != nil {
		return userfile.Mark(fmt.Errorf("--name: %w", err), ErrConfig)
	}

	hasServed := func(s SiteConfig) bool {
		return userfile.Exists(filepath.Join(SiteDir(c.Dir, s.Name), ledger.SoloFile))
	}
	mayShareFile := c.Replaces != "" || c.Join != "" // with an earlier process, or with the cluster's other machines
	if mayShareFile || slices.ContainsFunc(c.sites(), hasServed) {
		return nil
	}
	for _, name := range c.routerNames() {
		if err := nodename.CheckNew(name); err != nil {
			return userfile.Mark(fmt.Errorf("router: %w", err), ErrConfig)
		}
	}
	return nil
}

// checkNewSiteName checks the name of a site that the machine has never served. A cluster's sites are checked when
// they are added to it.
func (c *Config) checkNewSiteName(name string) error {
	isKnown := userfile.Exists(SiteDir(c.Dir, name))
	isInherited := c.Replaces != "" && userfile.Exists(SiteDir(c.Replaces, name))
	if isKnown || isInherited || c.Join != "" || clustermember.Is(c.Dir) {
		return nil
	}
	if err := nodename.CheckNew(name); err != nil {
		return userfile.Mark(fmt.Errorf("site: %w", err), ErrConfig)
	}
	return nil
}

// checkListedNames refuses a name that next adds to a site's one-at-a-time, unless it is a machine's. The list takes
// effect only after the trial, so a typo would take the site down. A name that is already listed may be a lost machine's.
func (h *adopter) checkListedNames(next *Config) error {
	members := h.memberNames()
	if len(members) == 0 {
		return nil
	}

	now := h.config.Load().sites()
	for _, cfg := range next.sites() {
		known := slices.Concat(members, h.machine.Choice(cfg.Called()).Machines)
		if i := indexOfSite(now, cfg.Called()); i >= 0 {
			known = append(known, now[i].OneAtATime...)
		}
		for _, name := range cfg.OneAtATime {
			if !slices.Contains(known, name) {
				return fmt.Errorf("site %s: one-at-a-time lists %s, but the cluster's members are %s: correct the name, or let that machine join first",
					cfg.Called(), name, strings.Join(members, ", "))
			}
		}
	}
	return nil
}

// memberNames returns the sorted names of the cluster's machines and separate backends, or none without a cluster.
func (h *adopter) memberNames() (names []string) {
	if h.machine == nil {
		return nil
	}
	members, _ := h.machine.Store().Members() // fails only when the process stops
	for _, m := range members {
		names = append(names, m.ID)
	}
	for _, n := range roster.OfRole(h.machine.Node().Nodes(), pki.Backend) {
		names = append(names, n.GetName())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// checkAddedName checks the name of a site that a reload adds.
func (h *adopter) checkAddedName(next *Config, name string) error {
	if h.machine == nil {
		return next.checkNewSiteName(name)
	}
	if h.machine.HasSite(name) || userfile.Exists(SiteDir(next.Dir, name)) {
		return nil
	}
	return nodename.CheckNew(name)
}
