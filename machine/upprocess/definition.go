package upprocess

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/serviceset"
)

// A Definition is the file of "onelease apply": a Config without the keys that belong to one machine.
type Definition struct {
	Config
	// Local lists paths that are not shipped, because each machine has its own.
	Local []string `toml:"local"`
	// Share lists the sites that all machines serve although they forward more than HTTP.
	Share []string `toml:"share"`
}

// machineSiteKeys are the keys of a site that belong to one machine.
var machineSiteKeys = []string{"weight", "standby", "hosts-cache"}

// ParseDefinition parses a definition, and checks what is independent of any machine. Its paths stay as written.
func ParseDefinition(text string) (*Definition, error) {
	var d Definition
	doc, err := tomlconf.Read([]byte(text), &d)
	if err != nil {
		return nil, err
	}
	if err := d.checkMisplaced(); err != nil {
		return nil, doc.Locate(err)
	}
	return parseDefinition(text, Default())
}

// parseDefinition is like ParseDefinition, but also accepts all that an earlier release has stored.
func parseDefinition(text string, defaults Config) (*Definition, error) {
	d := &Definition{Config: defaults}
	doc, err := tomlconf.Read([]byte(text), d)
	if err != nil {
		return nil, err
	}
	table, err := tomlconf.ParseTable(text)
	if err != nil {
		return nil, err
	}
	if keys := removeMachineKeys(table); len(keys) > 0 {
		return nil, fmt.Errorf("%s: each machine keeps that in its own file: remove it from the definition", strings.Join(keys, ", "))
	}
	if err := d.checkAlone(); err != nil {
		return nil, doc.Locate(err)
	}
	return d, nil
}

func (d *Definition) checkAlone() error {
	sites := d.sites()
	if len(sites) == 0 {
		return tomlconf.At(errors.New("nothing to serve: add a [[service]] or a [[site]]"), "service")
	}
	for _, name := range d.Share {
		if indexOfSite(sites, name) < 0 {
			return tomlconf.At(fmt.Errorf("share: no site is named %q", name), "share")
		}
	}

	for _, s := range sites {
		if len(s.Services) == 0 {
			return tomlconf.At(fmt.Errorf("site %s has no service: add a [[site.service]]", s.Name), "site")
		}
		if err := serviceset.CompleteServices(s.Services); err != nil {
			if s.Name == "" {
				return err
			}
			return inSite(err, indexOfSite(d.Sites, s.Name), s.Name)
		}
	}
	return nil
}

// removeMachineKeys removes the keys that belong to one machine from a file, and returns their names.
func removeMachineKeys(file tomlconf.Table) (removed []string) {
	remove := func(table tomlconf.Table, isOwn func(key string) bool) {
		for key := range table {
			if isOwn(strings.ToLower(key)) {
				removed = append(removed, key)
				delete(table, key)
			}
		}
	}
	isOwnSiteKey := func(key string) bool { return slices.Contains(machineSiteKeys, key) }

	shared := []string{"site", "local", "share"}
	for _, key := range tomlkeys.Keys(SiteConfig{}) {
		shared = append(shared, key.Name)
	}
	remove(file, func(key string) bool { return key == "name" || isOwnSiteKey(key) || !slices.Contains(shared, key) })

	sites, _ := file["site"].([]any)
	for _, site := range sites {
		table, _ := site.(tomlconf.Table)
		remove(table, isOwnSiteKey)
	}
	slices.Sort(removed)
	return slices.Compact(removed)
}

// DefinitionOf returns the sites of a machine's own file as a definition, and the keys that it has left out.
func DefinitionOf(ownFile string) (text string, omitted []string, err error) {
	if err := tomlconf.Decode([]byte(ownFile), new(Config)); err != nil {
		return "", nil, err
	}
	table, err := tomlconf.ParseTable(ownFile)
	if err != nil {
		return "", nil, err
	}
	omitted = removeMachineKeys(table)
	encoded, err := toml.Marshal(table)
	return string(encoded), omitted, err
}

// Called returns the site's name, or MainSite.
func (s *SiteConfig) Called() string { return cmp.Or(s.Name, MainSite) }

func indexOfSite(sites []SiteConfig, name string) int {
	return slices.IndexFunc(sites, func(s SiteConfig) bool { return s.Called() == name })
}

// IsLocal reports whether a site forwards anything but HTTP, and the operator has not listed its machines.
// The same port of another machine is then usually another server, which nobody meant to publish.
func (s *SiteConfig) IsLocal() bool {
	isRaw := func(service serviceset.Service) bool {
		return service.Command == nil && serviceset.ForwardsRaw(targetOf(service)) // a command brings its server along
	}
	return len(s.OneAtATime) == 0 && slices.ContainsFunc(s.Services, isRaw)
}

// targetOf returns the setting target, or "".
func targetOf(service serviceset.Service) string {
	settings, _ := service.ConfiguredSettings() // Config.Check reports the error
	target, _ := settings["target"].(string)
	return target
}

// A Locator returns the path that replaces a part's Source. The part has only its Key, Source and Kind.
// settings are those of its service if it is the root of a static site, and otherwise nil.
type Locator func(part revision.Part, settings tomlconf.Table) (path string, err error)

// Locate returns the sites, with each path replaced by the result of locate. The command uses it to find
// what to ship, and each machine to find what it has received. It may be called only once.
func (d *Definition) Locate(locate Locator) ([]SiteConfig, error) {
	sites := d.sites()
	for i := range sites {
		s := &sites[i]
		l := &location{locate: locate, prefix: "site " + s.Called()}
		s.Keys = l.path("keys", revision.Local, s.Keys, nil)
		s.Clients = l.path("clients", revision.File, s.Clients, nil)
		for n, hosts := range s.Hosts {
			s.Hosts[n] = l.path(fmt.Sprint("hosts ", n+1), revision.File, hosts, nil)
		}
		for n := range s.Services {
			l.service(&s.Services[n])
		}
		if l.err != nil {
			return nil, l.err
		}
	}
	return sites, nil
}

// errNoPart is the error of a Locator whose revision lacks the part.
var errNoPart = errors.New("the manifest lacks")

// isInLowerCase reports whether a service's setting is written in lower case.
func isInLowerCase(s *serviceset.Service, key string) bool {
	written, _ := s.WrittenSettings()
	_, ok := written[key]
	return ok
}

// A location applies a Locator to one site, and keeps the first error.
type location struct {
	locate Locator
	prefix string
	err    error
}

func (l *location) path(key string, kind revision.Kind, source string, settings tomlconf.Table) string {
	if source == "" || l.err != nil {
		return ""
	}
	part := revision.Part{Key: l.prefix + ": " + key, Kind: kind, Source: source}
	path, err := l.locate(part, settings)
	if err != nil {
		l.err = fmt.Errorf("%s: %w", part.Key, err)
	}
	return path
}

// pathSettings has the setting of each built-in service whose files are shipped.
var pathSettings = map[string]struct {
	key  string
	kind revision.Kind
}{"site": {"root", revision.Directory}, "proxy": {"tls-ca", revision.File}}

func (l *location) service(s *serviceset.Service) {
	prefix := "service " + s.Name + ": "
	s.SettingsFile = l.path(prefix+"settings-file", revision.Settings, s.SettingsFile, nil)
	s.Path = l.path(prefix+"path", revision.Program, s.Path, nil)
	s.Program = l.path(prefix+"command", revision.Program, s.CopiedProgram(), nil)
	s.Files = l.path(prefix+"files", revision.Directory, s.Files, nil)
	s.Catalog = l.path(prefix+"plugin", revision.Plugin, s.Plugin.Value, nil)
	s.Plugin = tomlconf.Retired{Value: s.Plugin.Value} // its line is no part of the service

	setting, hasPath := pathSettings[s.Builtin]
	if !hasPath || l.err != nil {
		return
	}
	var settings tomlconf.Table
	settings, l.err = s.ConfiguredSettings()
	if source, _ := settings[setting.key].(string); source != "" {
		path := l.path(prefix+setting.key, setting.kind, source, settings)
		if errors.Is(l.err, errNoPart) && !isInLowerCase(s, setting.key) { // releases up to 0.10 shipped nothing for it
			l.err = nil
			return
		}
		s.Settings = s.Override(s.Settings, tomlconf.Table{setting.key: path})
		if problems, ok := errors.AsType[tomlconf.Problems](l.err); ok { // another setting is wrong, not the path
			l.err = fmt.Errorf("%s: %ssettings: %w", l.prefix, prefix, problems)
		}
	}
}
