package plugin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/command"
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
	if s.command != nil {
		return command.NamedPaths(s.command.Args, settings, s.envValues())
	}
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
	return s.store.NamedPaths()
}

// scopeOf returns what the inventory must know of a version.
func (s *Supervisor) scopeOf(spec *spec) plugindata.Scope {
	return plugindata.Scope{
		Named:        spec.namedPaths(),
		Hidden:       func() []string { return s.hiddenPaths(spec) },
		IsUnconfined: spec.unconfined,
	}
}

func (s *Supervisor) inventory(spec *spec) plugindata.Inventory {
	return s.store.Inventory(s.scopeOf(spec))
}

// mayHaveData is like plugindata.Inventory.MayHaveData, but also holds after the process has exited.
func (i *instance) mayHaveData() bool {
	return i.usesDirectory.Load() || i.s.inventory(i.spec).MayHaveData()
}

// prepareConfinement is like confinementOf, but also creates the directories that the confined plugin could not.
func (i *instance) prepareConfinement() (*confinement, error) {
	c := i.s.confinementOf(i.spec, i.dir.Path())
	if c.view == nil {
		return c, nil
	}
	if err := c.check(); err != nil {
		return nil, err
	}
	if err := i.s.checkMissingDirs(i.spec, c); err != nil {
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
	had := s.store.Inventory(plugindata.Scope{Named: confirmed, Hidden: func() []string { return hidden }})
	abandoned := slices.DeleteFunc(had.Named(), func(path string) bool { return slices.Contains(c.named, path) || !userfile.Exists(path) })

	for _, dir := range c.view.MissingDirs() {
		isNewPath := !slices.Contains(confirmed, dir.Named)
		switch {
		case isNewPath && len(abandoned) > 0:
			return fmt.Errorf("the settings no longer name %s, but a path in the missing directory %s: correct the path, or create that directory for Onelease's user",
				abandoned[0], dir.Path)
		case !isNewPath && confine.IsProvided(hidden, dir.Named) && !next.unmanagedData:
			return fmt.Errorf("the plugin's directory %s no longer exists: restore it or, to start without its data, create it for Onelease's user", dir.Path)
		}
	}
	return nil
}
