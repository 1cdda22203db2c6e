package plugin

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/namedpath"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
)

// A confined plugin cannot create a directory beside Onelease's, so it gets those that its settings name. Such a
// directory is empty, and must never take the place of data.

// namedPaths returns the paths in the settings and variables.
func (s *spec) namedPaths() []string {
	settings, _ := tomlconf.ParseTable(s.settings) // the plugin reports invalid ones
	return namedpath.In(settings, s.envValues())
}

func (s *spec) envValues() (values []any) {
	for _, variable := range s.env {
		_, value, _ := strings.Cut(variable, "=")
		values = append(values, value)
	}
	return values
}

// confirmedPaths returns the namedPaths of the confirmed version, which may have run before a restart.
func (s *Supervisor) confirmedPaths() []string {
	if s.current != nil {
		return s.current.namedPaths()
	}
	return plugindata.Dir(s.cfg.Dir).NamedPaths()
}

// unusablePaths is like hiddenPaths, also for a plugin that is not confined.
func (s *Supervisor) unusablePaths(spec *spec) []string {
	if spec.unconfined {
		return []string{s.cfg.Dir}
	}
	return s.hiddenPaths(spec)
}

// savablePaths returns the named paths at which the plugin of a spec may keep data.
func (s *Supervisor) savablePaths(spec *spec) []string {
	return confine.SavablePaths(s.unusablePaths(spec), spec.namedPaths())
}

// mayHaveData reports whether the instance has a state directory in use, or named files.
func (i *instance) mayHaveData() bool {
	dir := plugindata.Dir(i.s.cfg.Dir)
	named := slices.Concat(i.spec.namedPaths(), dir.NamedPaths()) // an update in place may have added some
	return i.usesDirectory.Load() || dir.HasData() || slices.ContainsFunc(named, maySaveAt)
}

// maySaveAt reports whether a plugin could change a named path, or create it when it stops.
func maySaveAt(path string) bool {
	if userfile.Exists(path) {
		return len(confine.SavedPaths(nil, []string{path})) > 0
	}
	dir := filepath.Dir(path)
	return dir != "/" && userfile.Exists(dir) // otherwise it is the path of a URL
}

// prepareConfinement is like confinementOf, but also creates the directories that the confined plugin could not.
func (i *instance) prepareConfinement() (*confinement, error) {
	c := i.s.confinementOf(i.spec, i.dir.Path())
	if c.view == nil {
		return c, nil
	}
	if err := cmp.Or(c.check(), i.s.checkMissingDirs(i.spec, c)); err != nil {
		return nil, err
	}

	made, err := c.view.MakeDirs()
	if err != nil {
		return nil, fmt.Errorf("create a directory that the plugin's settings name: %w", err)
	}
	if !made {
		return c, nil
	}

	for _, dir := range c.view.MissingDirs() {
		i.log.Info("empty directory created for a path in the plugin's settings", "dir", dir.Path,
			"hint", "files outside the state directory get no backup")
	}
	c = i.s.confinementOf(i.spec, i.dir.Path())
	return c, c.check()
}

// checkMissingDirs fails if next, whose confinement is c, would get a new directory instead of the confirmed version's data.
func (s *Supervisor) checkMissingDirs(next *spec, c *confinement) error {
	if c.view == nil || len(c.view.MissingDirs()) == 0 {
		return nil
	}
	hidden := s.hiddenPaths(next)
	confirmed := s.confirmedPaths()
	expected := confine.DataPaths(hidden, confirmed)
	abandoned := slices.DeleteFunc(confine.SavedPaths(hidden, confirmed), func(path string) bool {
		return slices.Contains(c.named, path) || !plugindata.ContainsFile(path)
	})

	for _, dir := range c.view.MissingDirs() {
		isNewPath := !slices.Contains(confirmed, dir.Named)
		switch {
		case isNewPath && len(abandoned) > 0:
			return fmt.Errorf("the settings no longer name %s, but a path in the missing directory %s: correct the path, or create that directory for Onelease's user",
				abandoned[0], dir.Path)
		case slices.Contains(expected, dir.Named) && !next.unmanagedData:
			return fmt.Errorf("the plugin's directory %s no longer exists: restore it or, to start without its data, create it for Onelease's user", dir.Path)
		}
	}
	return nil
}
