package upprocess

import (
	"fmt"
	"slices"

	"github.com/pelletier/go-toml/v2"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/revision"
)

// This file lets setup prepare a machine for a revision whose files it does not have yet.

// outline returns a revision's definition, and its sites with their settings but without any path.
func (c *Config) outline(m *revision.Manifest) (*Definition, []SiteConfig, error) {
	d, err := parseDefinition(m.Definition, c.definitionDefaults())
	if err != nil {
		return nil, nil, err
	}

	for _, s := range d.sites() {
		for i, service := range s.Services {
			file, _ := m.Part("site " + s.Called() + ": service " + service.Name + ": settings-file")
			if settings, err := tomlconf.ParseTable(file.Text); err == nil && file.Kind == revision.Settings {
				s.Services[i].Settings = service.Override(settings, service.Settings)
			}
		}
	}
	sites, err := d.Locate(func(revision.Part, tomlconf.Table) (string, error) { return "", nil })
	return d, sites, err
}

// Expecting returns c with the outlines of the sites that it would serve of a revision. The result cannot be started.
func (c Config) Expecting(m *revision.Manifest) (Config, error) {
	d, sites, err := c.outline(m)
	if err != nil {
		return c, err
	}
	c.merged = c.merge(&revision.Installed{Manifest: m}, d, sites)
	return c, nil
}

// ManagedPlugins returns the names of the plugins without unmanaged-data, by SiteConfig.Name. It omits sites without any.
func ManagedPlugins(sites []SiteConfig) map[string][]string {
	plugins := map[string][]string{}
	for _, s := range sites {
		for _, service := range s.Services {
			if service.Builtin == "" && !service.UnmanagedData {
				plugins[s.Name] = append(plugins[s.Name], service.Called())
			}
		}
	}
	return plugins
}

// OutlineSites returns a revision's sites, with their settings but without any path.
func OutlineSites(m *revision.Manifest) ([]SiteConfig, error) {
	_, sites, err := new(Default()).outline(m)
	return sites, err
}

// HasSites reports whether a machine's file defines a site, or is invalid.
func HasSites(ownFile string) bool {
	c := Default()
	return tomlconf.Decode([]byte(ownFile), &c) != nil || len(c.Services)+len(c.Sites) > 0
}

// WithoutSites returns a machine's file for one that gets its sites from a revision. It names only the sites
// that need the machine's consent: those with short tunnels, and those that forward more than HTTP if share
// reports true. It also lacks the keys in omit.
func WithoutSites(ownFile string, m *revision.Manifest, share func(site string) bool, omit ...string) (string, error) {
	c := Default()
	table, err := tomlconf.ParseTable(ownFile)
	if err != nil {
		return "", err
	}
	if err := tomlconf.Decode([]byte(ownFile), &c); err != nil {
		return "", err
	}
	d, sites, err := c.outline(m)
	if err != nil {
		return "", err
	}

	for _, key := range tomlkeys.Keys(SiteConfig{}) {
		if key.Name != "hops" && key.Name != "tunnels" {
			delete(table, key.Name)
		}
	}
	for _, key := range slices.Concat(omit, []string{"site"}) {
		delete(table, key)
	}
	text, err := toml.Marshal(table)

	for _, s := range sites {
		isShort := s.Shortest() < min(c.Hops, Default().Hops)
		needsName := s.IsLocal() && !slices.Contains(d.Share, s.Called())
		switch {
		case needsName && !share(s.Called()):
		case isShort:
			text = fmt.Appendf(text, "\n[[site]]\nname = %q\nhops = %d # no revision may go below this\n", s.Called(), max(s.Shortest(), 1))
		case needsName:
			text = fmt.Appendf(text, "\n[[site]]\nname = %q\n", s.Called())
		}
	}
	return string(text), err
}
