package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/safeguard"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/monitor/admin"
)

// dataLoss is the name with which an operator accepts that a plugin's data is no longer used.
const dataLoss = "data"

// maxDeployedStartLimit leaves room for a drain and a probation in the time that a deployment gives one machine.
const maxDeployedStartLimit = 10 * time.Minute

// secrets returns the files and directories that plugins must not use.
func (p *Process) secrets() []string {
	next := p.revisions.adopting.Load() // first, since it is cleared after config is set
	c := p.revisions.config.Load()
	if c == nil {
		c = &p.cfg
	}
	if next != nil {
		return append(c.Secrets(), next.Secrets()...)
	}
	return c.Secrets()
}

// Secrets returns the files and directories that plugins must not use.
func (c *Config) Secrets() []string {
	paths := []string{c.Dir, c.Replaces, c.File, c.Control, unixsock.CookiePath(c.Control), c.Join, c.PassphraseFile, c.AdminTLSKey, c.AdminTokenFile, serviceset.SocketOf(c.Admin)}
	for _, s := range c.sites() {
		paths = append(paths, s.Keys, s.Clients)
	}
	for _, r := range c.OwnRouters {
		paths = append(paths, r.Edge, r.Access)
	}
	for _, r := range c.Routers {
		paths = append(paths, r.PasswordFile)
	}
	return paths
}

// dataLosses returns the data of the running sites that the next ones would not use.
func (p *Process) dataLosses(next []SiteConfig) (losses []safeguard.Loss) {
	for _, s := range p.Sites() {
		var services []serviceset.Service
		if i := indexOfSite(next, s.Name()); i >= 0 {
			services = next[i].Services
		}
		for _, text := range s.set.DataLosses(services) {
			losses = append(losses, safeguard.Loss{Name: dataLoss, Text: "site " + s.Name() + ": " + text})
		}
	}
	return losses
}

// hasLiveCopy reports whether a cluster has chosen this machine for a site.
func (p *Process) hasLiveCopy(s *Site) bool {
	return p.machine != nil && p.chosenFor(s.Name()) == p.machine.Name()
}

// mayHaveData reports whether the site has a plugin without unmanaged-data.
func (c SiteConfig) mayHaveData() bool { return len(ManagedPlugins([]SiteConfig{c})) > 0 }

func (p *Process) isDrained() bool {
	return p.machine != nil && p.machine.Store().State().IsDrained(p.machine.Name())
}

// checkUnusedData names plugins' data in the directories of other sites than the running ones, as after the
// removal of their tables. Each site warns of its own unused data.
func (p *Process) checkUnusedData(snap *admin.Snapshot, running, draining []*Site) {
	configured := p.revisions.config.Load().sites()
	for _, name := range storedSites(p.cfg.Dir) {
		hasName := func(s *Site) bool { return s.name == name }
		if slices.ContainsFunc(running, hasName) {
			continue
		}
		check := "data site " + cmp.Or(name, MainSite)
		dirs := strings.Join(plugindata.InSite(SiteDir(p.cfg.Dir, name)), ", ")
		isStopping := slices.ContainsFunc(draining, hasName) // its plugins may still write
		isConfigured := slices.ContainsFunc(configured, func(cfg SiteConfig) bool { return cfg.Name == name })

		switch {
		case dirs == "":
		case isStopping:
			snap.Advise(check, true, "the site is stopping, and its data stays in "+dirs, "")
		case isConfigured: // other checks say why it waits
			snap.Advise(check, true, "the site is not running, and its data stays in "+dirs, "")
		default:
			snap.Advise(check, false, "", "no site uses the data in "+dirs+": configure its site again, or move the data away")
		}
	}
}

// storedSiteDirs returns the directories of all sites, including those that were removed.
func (p *Process) storedSiteDirs() (dirs []string) {
	for _, name := range storedSites(p.cfg.Dir) {
		dirs = append(dirs, SiteDir(p.cfg.Dir, name))
	}
	return dirs
}

// awaitExits calls serviceset.AwaitExits for all sites.
func (p *Process) awaitExits(ctx context.Context) {
	var sets, removed []*serviceset.Set
	for _, s := range p.Sites() {
		sets = append(sets, s.set)
	}
	for _, s := range p.removedSites() {
		removed = append(removed, s.set)
	}
	serviceset.AwaitExits(ctx, sets, removed)
}

// DataCopies names the copies of plugins' data, in a line for each service.
func (p *Process) DataCopies() []string { return p.revisions.Data().Copies }

// checkRelease refuses a site of a revision whose plugins could not be released.
func checkRelease(cfg SiteConfig) error {
	for _, service := range cfg.Services {
		if time.Duration(service.StartLimit) > maxDeployedStartLimit {
			return fmt.Errorf("service %s: a deployment allows a start-limit of at most %v", service.Name, maxDeployedStartLimit)
		}
	}
	return nil
}

// newKeysRelease is the first that has the keys command and replicate-data.
const newKeysRelease = "0.14"

// checkNewKeys refuses those keys while a listed machine, even one that is off, runs a release without them.
func checkNewKeys(cfg SiteConfig, list *nodepb.NodeList) error {
	key := ""
	if slices.ContainsFunc(cfg.Services, func(s serviceset.Service) bool { return s.Command != nil }) {
		key = "command"
	}
	if serviceset.Replicated(cfg.Services) >= 0 {
		key = "replicate-data"
	}

	if key == "" {
		return nil
	}

	for _, b := range roster.OfRole(list, pki.Balancer) {
		if b.GetVersion() != "" && release.Precedes(b.GetVersion(), newKeysRelease) { // a new member has not reported one yet
			const format = "the key %s needs Onelease %s on all machines: first upgrade %s, and start it if it is off"
			return fmt.Errorf(format, key, newKeysRelease, b.GetName())
		}
	}
	return nil
}

// planReleases adds the pauses of a site's plugins to the effects of a revision. It fails if a copy would not fit.
func (h *adopter) planReleases(e *rollout.Effects, cfg SiteConfig) error {
	s := h.runningSite(cfg.Name)
	if s == nil {
		e.MayGetData = e.MayGetData || cfg.mayHaveData()
		return nil
	}
	notes, err := s.set.PlanReleases(cfg.Services)
	for _, note := range notes {
		e.Notes = append(e.Notes, "site "+s.Name()+": "+note)
	}
	if h.hasLiveCopy(s) && h.releasesData(cfg) {
		e.PausesLiveCopy = true
	}
	if err != nil {
		return s.wrap(err)
	}
	return s.wrap(h.planPlacement(e, s, cfg))
}

// planPlacement adds what the trial of a revision needs of the machine with a site's data.
func (h *adopter) planPlacement(e *rollout.Effects, s *Site, next SiteConfig) error {
	if h.machine == nil {
		return nil
	}
	choice := h.machine.Choice(s.Name())
	if choice.IsUnsettled() && len(next.OneAtATime) > 0 && len(choice.Machines) == 0 {
		return errors.New("one-at-a-time could hide a part of its data: first follow the check replication of onelease status")
	}

	if h.hasLiveCopy(s) {
		for _, name := range s.set.Unmanaged(next.Services) {
			const format = "site %s: with unmanaged-data, other machines would serve service %s without the data of %s"
			e.Losses = append(e.Losses, safeguard.Loss{Name: dataLoss, Text: fmt.Sprintf(format, s.Name(), name, h.Machine())})
		}
	}

	e.BringsData = e.BringsData || s.set.BringsData(next.Services)
	switch {
	case !s.set.ChangesManaged(next.Services):
	case !choice.HasData() && choice.Chosen == "":
		e.MayGetData = e.MayGetData || next.mayHaveData()
		e.ListPlace = cmp.Or(e.ListPlace, 1+slices.Index(next.OneAtATime, h.Machine()))
	case choice.HasData() && choice.Chosen != "" && !choice.Lost:
		e.LiveCopies = append(e.LiveCopies, rollout.LiveCopy{Site: s.Name(), Machine: choice.Chosen})
	}
	return nil
}

// checkSplitData warns of data on several machines behind I2CP routers, where no machine can be chosen.
func (h *adopter) checkSplitData(snap *admin.Snapshot, s *Site) {
	if s.member == nil || h.cfg.hasOneleaseRouters() {
		return
	}
	services := s.set.ServicesWithData()
	if machines := len(h.backendsOf(s)); len(services) > 0 && machines > 1 {
		const format = "the data of service %s is not replicated, so each of %d machines serves its own: " +
			"run behind edges, or replicate the data and set unmanaged-data"
		snap.Advise("replication", false, "", fmt.Sprintf(format, strings.Join(services, ", "), machines))
	}
}
