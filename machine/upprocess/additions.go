package upprocess

import (
	"context"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/serviceset"
)

// All machines learn of a confirmation together. This file orders their starts of its new sites: one machine adds a
// site to the cluster, and the preferred machine of one-at-a-time connects first, which gives it the live copy.
// A drained machine connects last to a site that may get data.

// additionTimeout is how long a machine waits for another, which may be away, before it goes ahead. It applies to
// both things that a revision can add: a site, and a site's one-at-a-time.
const additionTimeout = 15 * time.Second

// orderAdditions returns when the machine may start all sites of a revision that has just been confirmed.
func (h *adopter) orderAdditions(ctx context.Context, next *Config, isFirst bool) error {
	added := slices.DeleteFunc(slices.Clone(next.sites()), func(cfg SiteConfig) bool { return h.runningSite(cfg.Name) != nil })
	isUnknown := func(cfg SiteConfig) bool { return !h.machine.HasSite(cfg.Called()) }
	for _, cfg := range added {
		if isUnknown(cfg) && (isFirst || userfile.Exists(cfg.Keys)) {
			if err := h.addToCluster(ctx, next, cfg); err != nil {
				return err
			}
		}
	}
	awaitNone(ctx, added, isUnknown)

	prefersOther := func(cfg SiteConfig) bool {
		isOpen := indexOfSite(added, cfg.Called()) >= 0 && h.chosenFor(cfg.Called()) == ""
		listsOtherFirst := len(cfg.OneAtATime) > 0 && cfg.OneAtATime[0] != h.Machine()
		mustNotGetData := h.isDrained() && cfg.mayHaveData()
		return isOpen && (listsOtherFirst || mustNotGetData)
	}
	if !slices.ContainsFunc(added, prefersOther) {
		return nil
	}
	others := next.mapSites(func(cfg SiteConfig) SiteConfig { return cfg }) // another machine may wait for one of these
	others.merged.sites = slices.DeleteFunc(others.merged.sites, prefersOther)
	if err := h.reach(ctx, next, others, serviceset.Terms{Force: true}); err != nil {
		return err
	}
	awaitNone(ctx, added, prefersOther)
	return nil
}

func (h *adopter) addToCluster(ctx context.Context, next *Config, cfg SiteConfig) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	s := &Site{name: cfg.Name, dir: SiteDir(next.Dir, cfg.Name), cfg: cfg}
	if err := s.readProtected(next); err != nil {
		return s.wrap(err)
	}
	return s.wrap(h.machine.AddSite(ctx, next.machineSites([]*Site{s})[0]))
}

// awaitNone waits for at most additionTimeout until no site is pending.
func awaitNone(ctx context.Context, sites []SiteConfig, isPending func(SiteConfig) bool) {
	ctx, cancel := context.WithTimeout(ctx, additionTimeout)
	defer cancel()
	for slices.ContainsFunc(sites, isPending) && retry.Sleep(ctx, readyPollInterval) {
	}
}
