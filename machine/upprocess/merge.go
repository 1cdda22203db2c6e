package upprocess

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
)

// A merge is the result of combining a machine's own file with a revision.
type merge struct {
	revision *revision.Installed
	sites    []SiteConfig
	omitted  []string // as in rollout.Effects
	// elsewhere names the omitted sites, which other machines serve.
	elsewhere []string
}

// revision returns the revision that c includes, or nil.
func (c *Config) revision() *revision.Installed {
	if c.merged == nil {
		return nil
	}
	return c.merged.revision
}

// InForce returns c with the sites of the revision that the machine has last served, if there is one.
func (c Config) InForce() (Config, error) {
	if c.Dir == "" {
		return c, nil
	}
	r, err := rollout.Stored(c.Dir)
	switch {
	case !c.FollowRevisions && r == nil:
		return c, nil
	case !c.FollowRevisions:
		err = fmt.Errorf("this machine serves a revision, whose protections its own sites may lack: keep follow-revisions, or bring those up to date and remove %s", rollout.Dir(c.Dir))
	case err == nil:
		c, err = c.with(r)
	}
	if err != nil {
		return c, userfile.Mark(err, ErrConfig)
	}
	return c, nil
}

// with returns c with the sites of a revision, which may be nil, instead of its own sites of the same names.
func (c Config) with(r *revision.Installed) (Config, error) {
	c.merged = nil
	if r == nil {
		return c, nil
	}
	d, deployed, err := c.readRevision(r)
	if err != nil {
		return c, err
	}
	c.merged = c.merge(r, d, deployed)
	return c, nil
}

// merge combines the machine's own file with the sites of a revision.
func (c *Config) merge(r *revision.Installed, d *Definition, deployed []SiteConfig) *merge {
	m := &merge{revision: r}
	tables := c.tables()
	for _, s := range deployed {
		own := SiteConfig{TunnelSettings: c.TunnelSettings}
		i := indexOfSite(tables, s.Called())
		if i >= 0 {
			own = tables[i]
		}

		isNamed := i >= 0 && (own.Name != "" || len(own.Services) > 0)
		isWanted := isNamed || slices.Contains(d.Share, s.Called()) || c.isHomeOf(r)
		if s.IsLocal() && !isWanted {
			m.omitted = append(m.omitted, fmt.Sprintf("site %s forwards more than HTTP, so it is served only where a machine's own file names it; "+
				"if every machine runs that server, add share = [%[1]q] to the definition, or else list the machine in one-at-a-time", s.Called()))
			m.elsewhere = append(m.elsewhere, s.Called())
			continue
		}
		m.sites = append(m.sites, c.withOwnSettings(s, own))
	}

	for _, s := range c.sites() {
		if !slices.Contains(r.Sites, s.Called()) && indexOfSite(deployed, s.Called()) < 0 {
			m.sites = append(m.sites, s)
		}
	}
	m.sortSites()
	return m
}

// sortSites moves the main site to the front.
func (m *merge) sortSites() {
	slices.SortStableFunc(m.sites, func(a, b SiteConfig) int { return min(len(a.Name), 1) - min(len(b.Name), 1) })
}

// isHomeOf reports whether the machine is alone, or was when it got the revision.
func (c *Config) isHomeOf(r *revision.Installed) bool {
	if c.Cluster == "" {
		return true
	}
	info, err := nodedir.Read(c.Dir)
	isFounder := info.First || (err != nil && c.Join == "")
	return r.Alone && isFounder
}

// definitionDefaults returns what a definition's keys are on this machine if it omits them.
func (c *Config) definitionDefaults() Config {
	defaults := Default()
	defaults.TunnelSettings = TunnelSettings{Tunnels: c.Tunnels, Hops: c.Hops}
	return defaults
}

// readRevision checks a revision's definition against the machine's own settings, and returns its sites.
func (c Config) readRevision(r *revision.Installed) (*Definition, []SiteConfig, error) {
	d, err := parseDefinition(r.Definition, c.definitionDefaults())
	if err != nil {
		return nil, nil, err
	}

	d.Dir = c.Dir
	d.Cluster = c.Cluster
	d.OwnRouters = c.OwnRouters
	if err := d.checkDefinition(); err != nil {
		return nil, nil, err
	}

	sites, err := d.Locate(func(want revision.Part, _ tomlconf.Table) (string, error) {
		part, ok := r.Part(want.Key)
		if !ok {
			return "", fmt.Errorf("%w: %w %s", revision.ErrInvalid, errNoPart, want.Source)
		}
		if want.Kind == revision.Plugin && part.Kind == revision.Local { // each machine has it in its own catalog
			return c.Plugins, nil
		}
		return r.Path(part), nil
	})
	for _, s := range sites {
		for i, service := range s.Services {
			s.Services[i].Deployed = c.isDeployed(service)
			s.Services[i].KeepsNetwork = keepsNetwork(r.Manifest, service)
		}
	}
	return d, sites, err
}

// isDeployed reports whether a service of a revision keeps no part of its version local.
func (c *Config) isDeployed(s serviceset.Service) bool {
	if s.Command == nil {
		return c.isDeployedPath(s.Path + s.Catalog)
	}
	isLocal := func(path string) bool { return path != "" && !c.isDeployedPath(path) }
	return !isLocal(s.Program) && !isLocal(s.Files)
}

// isDeployedPath reports whether a path leads into the machine's revisions.
func (c *Config) isDeployedPath(path string) bool {
	relative, err := filepath.Rel(rollout.Dir(c.Dir), path)
	return err == nil && filepath.IsLocal(relative)
}

// withOwnSettings returns a revision's site with what the machine's own file decides.
func (c *Config) withOwnSettings(s, own SiteConfig) SiteConfig {
	s.deployed = true
	s.minHops = min(own.Shortest(), c.Hops, Default().Hops)
	s.HostsCache = own.HostsCache
	if len(s.OneAtATime) == 0 {
		s.Weight = own.Weight
		s.Standby = own.Standby
	}
	if s.Private == "" {
		s.PrivacySettings = own.PrivacySettings
	}

	// Only one machine may have the key file that the definition names.
	hasOtherKeys := own.Keys != "" || userfile.Exists(filepath.Join(SiteDir(c.Dir, s.Name), onelease.KeysFile))
	if _, err := os.Stat(s.Keys); err != nil && hasOtherKeys {
		s.Keys = own.Keys
	}
	return s
}

// Shortest returns the least number of hops that a tunnel can have.
func (t *TunnelSettings) Shortest() int {
	inbound := cmp.Or(t.InboundLength, t.Hops) + min(t.InboundVariance, 0)
	outbound := cmp.Or(t.OutboundLength, t.Hops) + min(t.OutboundVariance, 0)
	return max(min(inbound, outbound), 0)
}

// checkHops refuses a revision that would shorten tunnels below the machine's own setting.
func (c *Config) checkHops() error {
	for _, s := range c.sites() {
		if s.Shortest() < s.minHops {
			return fmt.Errorf("site %s: the revision has tunnels of %d hops, but this machine's own file demands %d: lower hops there first", s.Called(), s.Shortest(), s.minHops)
		}
	}
	return nil
}

// checkDefinition is like checkAll, for the settings that a definition can have.
func (c *Config) checkDefinition() error {
	oneleaseRouters := len(c.OwnRouters) > 0
	if err := c.check(); err != nil {
		return err
	}
	if err := c.TunnelSettings.check(oneleaseRouters); err != nil {
		return err
	}
	if err := c.Visitors.Validate(oneleaseRouters); err != nil {
		return err
	}
	if err := c.Names.Validate(); err != nil {
		return err
	}

	for _, check := range []func() error{c.checkSites, c.checkCluster, c.checkServing, c.checkServingAlone, c.checkPrivacy} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}
