package upprocess

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/app/deployment/rollout"
	"github.com/onelease/onelease/internal/app/deployment/safeguard"
	"github.com/onelease/onelease/internal/app/services/serviceset"
	"github.com/onelease/onelease/internal/app/status/admin"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/lib/unixsock"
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
		return append(c.secrets(), next.secrets()...)
	}
	return c.secrets()
}

// confinementNotes returns a plan's lines about the plugins of a site whose settings conflict with their confinement.
func (c *Config) confinementNotes(site SiteConfig) (notes []string) {
	services := serviceset.Config{Services: site.Services, Dir: SiteDir(c.Dir, site.Name), Plugins: c.Plugins}
	for _, note := range services.ConfinementNotes(c.secrets()) {
		notes = append(notes, "site "+site.Called()+": "+note)
	}
	return notes
}

func (c *Config) secrets() []string {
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

// checkUnusedData names plugins' data in the directories of other sites than the running ones, as after the
// removal of their tables. Each site warns of its own unused data.
func (p *Process) checkUnusedData(snap *admin.Snapshot, running, draining []*Site) {
	for _, name := range storedSites(p.cfg.Dir) {
		hasName := func(s *Site) bool { return s.name == name }
		if slices.ContainsFunc(running, hasName) {
			continue
		}
		check := "data site " + cmp.Or(name, MainSite)
		dirs := strings.Join(plugindata.InSite(SiteDir(p.cfg.Dir, name)), ", ")
		isStopping := slices.ContainsFunc(draining, hasName) // its plugins may still write

		switch {
		case dirs == "":
		case isStopping:
			snap.Advise(check, true, "the site is stopping, and its data stays in "+dirs, "")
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

// planReleases adds the pauses of a site's plugins to the effects of a revision. It fails if a copy would not fit.
func (h *host) planReleases(e *rollout.Effects, cfg SiteConfig) error {
	s := h.runningSite(cfg.Name)
	if s == nil {
		return nil
	}
	notes, err := s.set.PlanReleases(cfg.Services)
	for _, note := range notes {
		e.Notes = append(e.Notes, "site "+s.Name()+": "+note)
	}
	hasLiveCopy := h.machine != nil && h.chosenFor(s.Name()) == h.Machine()
	if hasLiveCopy && h.releasesData(cfg) {
		e.PausesLiveCopy = true
	}
	return s.wrap(err)
}

// splitDataWarning returns why the data of some services is at risk on several machines, or "".
func splitDataWarning(services, oneAtATime []string, machines int) string {
	const remedies = "list one machine in one-at-a-time, or replicate the data and set unmanaged-data"
	subject := "the data of service " + strings.Join(services, ", ") + " is not replicated"
	switch {
	case len(services) == 0 || len(oneAtATime) == 1:
		return ""
	case len(oneAtATime) > 1:
		return subject + ", so a machine that takes over serves its own: " + remedies
	case machines > 1:
		return fmt.Sprintf("%s, so each of %d machines serves its own: %s", subject, machines, remedies)
	}
	return ""
}

// checkSplitData adds the warning of splitDataWarning for a running site.
func (h *host) checkSplitData(snap *admin.Snapshot, s *Site) {
	if s.member == nil {
		return
	}
	if warning := splitDataWarning(s.set.ServicesWithData(), s.config().OneAtATime, len(h.backendsOf(s))); warning != "" {
		snap.Advise("replication", false, "", warning)
	}
}

// splitDataNotes returns that warning for a plan. A plugin that has yet to run may write data.
func (h *host) splitDataNotes(next SiteConfig) []string {
	if h.machine == nil {
		return nil
	}
	var running []serviceset.Service
	var withData []string
	members, _ := h.machine.Store().Members() // fails only when the process stops
	machines := len(members)
	if s := h.runningSite(next.Name); s != nil {
		running = s.Services()
		withData = s.set.ServicesWithData()
		machines = len(h.backendsOf(s))
	}

	var names []string
	for _, service := range next.Services {
		isNew := !slices.ContainsFunc(running, func(old serviceset.Service) bool { return old.Name == service.Name && old.Builtin == "" })
		if service.Builtin == "" && !service.UnmanagedData && (isNew || slices.Contains(withData, service.Name)) {
			names = append(names, service.Name)
		}
	}
	if warning := splitDataWarning(names, next.OneAtATime, machines); warning != "" {
		return []string{"site " + next.Called() + ": " + warning}
	}
	return nil
}
