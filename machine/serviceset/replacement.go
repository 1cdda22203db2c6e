package serviceset

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
)

// A configuration names a plugin by its path. This file refuses the key plugin and the flag --run, which name a
// catalog's plugin, with the text that replaces them. That text has only what the catalog adds to a service, so the
// service's own keys stay as they are, and none of their secrets is printed.

// A Finder returns a stored plugin, as catalog.Inspect does.
type Finder func(name string) (catalog.Entry, error)

// InCatalog returns the Finder for a machine's setting plugins.
func InCatalog(dir string) Finder {
	return func(name string) (catalog.Entry, error) {
		if dir == "" {
			return catalog.Entry{}, errors.New("no catalog is known here")
		}
		return catalog.Inspect(dir, name)
	}
}

// NamesCatalog reports whether a catalog's plugin is the only program that s names.
func (s *Service) NamesCatalog() bool { return s.Plugin.Value != "" && s.Path+s.Builtin == "" }

const (
	checksumNote = "The checksum needs no key: the program has just been verified, and Onelease pins it from each start or reload to the next.\n" +
		"A plugin reports its version itself. Keep the files at these paths, or move them and change the paths."
	unknownNote = "If the catalog is elsewhere, give its directory as the key plugins of the machine's file to get the exact lines.\n" +
		"Otherwise fill in the key path, and add what the plugin had of settings-file, memory-mib, open-files, processes, streams and no-tls."
)

// RefuseCatalog returns an error if a service names a catalog's plugin. It must be called before CompleteServices.
// It writes nothing.
func RefuseCatalog(services []Service, find Finder) error {
	var steps, notes []string
	var ofFlag []replacement
	for _, s := range services {
		if !s.NamesCatalog() {
			continue
		}

		r, err := newReplacement(s, find)
		note := checksumNote
		if err != nil {
			steps = append(steps, fmt.Sprintf("Cannot look up plugin %q: %v", s.Plugin.Value, err))
			note = unknownNote
		}
		if !slices.Contains(notes, note) {
			notes = append(notes, note)
		}

		if s.Plugin.Line == 0 {
			ofFlag = append(ofFlag, r)
		} else {
			steps = append(steps, r.keyStep())
		}
	}
	if len(notes) == 0 {
		return nil
	}

	const reason = "a plugin is named by its path, not by its name in a catalog"
	return errors.New(strings.Join(slices.Concat([]string{reason}, steps, flagSteps(ofFlag), notes), "\n\n"))
}

// A replacement has the keys that a service needs instead of its catalog's plugin.
type replacement struct {
	of                       tomlconf.Retired
	name, path, settingsFile string // empty if the service has its own
	process                  []Assignment
}

// newReplacement returns a replacement with a placeholder for the path if it fails.
func newReplacement(s Service, find Finder) (replacement, error) {
	r := replacement{of: s.Plugin, path: "/path/to/program"}
	if s.Name == "" { // the data directory has that name
		r.name = s.Plugin.Value
	}
	entry, err := find(s.Plugin.Value)
	if err != nil {
		return r, err
	}

	r.path = entry.File
	if s.SettingsFile == "" {
		r.settingsFile = entry.Settings
	}
	r.process = slices.DeleteFunc(processKeysOf(entry.Limits, entry.NoTLS).Given(), func(stored Assignment) bool {
		return slices.ContainsFunc(s.Given(), func(own Assignment) bool { return own.Key == stored.Key })
	})
	return r, nil
}

// pairs returns each key with its value, in TOML.
func (r replacement) pairs() (pairs []string) {
	files := []Assignment{{"name", r.name}, {"path", r.path}, {"settings-file", r.settingsFile}}
	for _, a := range append(files, r.process...) {
		if a.Value != "" {
			pair, _ := toml.Marshal(tomlconf.Table{a.Key: a.Value}) // cannot fail
			pairs = append(pairs, strings.TrimSpace(string(pair)))
		}
	}
	return pairs
}

// keyStep says how to replace the key plugin.
func (r replacement) keyStep() string {
	lines := r.pairs()
	if r.of.Inline {
		lines = []string{strings.Join(lines, ", ")}
	}
	return step(fmt.Sprintf("In line %d, replace plugin = %q with:", r.of.Line, r.of.Value), lines...)
}

// flagSteps says how to replace --run. Limits and no-tls have no flags, so a plugin that has any moves into a file.
func flagSteps(all []replacement) (steps []string) {
	var flags, tables, elements []string
	for _, r := range all {
		switch {
		case len(r.process) == 0:
			flags = append(flags, "--plugin", userfile.Quote(r.name+"="+r.path))
			if r.settingsFile != "" {
				flags = append(flags, "--settings", userfile.Quote(r.name+"="+r.settingsFile))
			}
		case r.of.Inline:
			elements = append(elements, "{ "+strings.Join(r.pairs(), ", ")+" },")
		default:
			tables = append(tables, "[[service]]")
			tables = append(tables, r.pairs()...)
		}
	}

	switch {
	case len(flags) > 0:
		steps = append(steps, step("Replace --run with:", strings.Join(flags, " ")))
	case len(all) > 0:
		steps = append(steps, "Remove --run.")
	}
	if len(elements) > 0 {
		steps = append(steps, step("In the file of --config, add this after service = [:", elements...))
	}
	if len(tables) > 0 {
		steps = append(steps, step("Add this to the end of the file of --config, or to a new file that you give as --config:", tables...))
	}
	return steps
}

// step returns an instruction, and below it the lines to paste.
func step(instruction string, lines ...string) string {
	return instruction + "\n\n    " + strings.Join(lines, "\n    ")
}
