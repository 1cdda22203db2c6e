package serviceset

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/internal/app/status/admin"
	"github.com/onelease/onelease/internal/lib/confine"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// packagedDirs match the directories of the packaged units. These share one user, so a plugin could otherwise read
// the secrets of another unit.
var packagedDirs = []string{"/etc/onelease", "/var/lib/onelease", "/run/onelease*"}

// SetSecrets provides the files and directories that plugins must not use, besides the site's own. It must be
// called before Serve.
func (set *Set) SetSecrets(paths func() []string) { set.secrets = paths }

// SocketOf returns the path in an address of the form unix:PATH, or "".
func SocketOf(address string) string {
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		return path
	}
	return ""
}

// hidden is the value of plugin.Config.Hidden. It omits Onelease's files in /tmp and /dev/shm, which hold no usable
// secret, since plugins could otherwise create no file there.
func (set *Set) hidden() []string {
	var secrets []string
	if set.secrets != nil {
		secrets = set.secrets()
	}
	return set.config.hiddenWith(secrets)
}

func (c *Config) hiddenWith(secrets []string) []string {
	paths := append([]string{c.Dir, c.Plugins}, secrets...)
	for _, pattern := range packagedDirs {
		dirs, _ := filepath.Glob(pattern)
		paths = append(paths, dirs...)
	}
	return paths
}

func (u *unit) checkConfinement(s *admin.Snapshot, stats plugin.Stats) {
	service := u.snapshot()
	problem := ""
	switch {
	case service.isUnconfined():
	case !confine.Supported():
		problem = "the plugin can read the site's keys, since Landlock is missing or disabled: " +
			"use Linux 5.19 or later with landlock in /sys/kernel/security/lsm, or accept that with unconfined = true"
	case len(stats.Instances) > 0:
		problem = stats.Instances[0].ConfinementProblem
	}
	if problem != "" {
		s.Advise("confinement "+u.Name, false, "", problem)
	}
}

// ConfinementNotes returns the conflicts that the check of confinement would report for the Services, for a plan.
// The secrets are those of SetSecrets.
func (c *Config) ConfinementNotes(secrets []string) (notes []string) {
	for _, s := range c.Services {
		if s.Builtin != "" || s.isUnconfined() || !confine.Supported() {
			continue
		}
		named := s.NamedPaths()
		hidden := slices.AppendSeq(c.hiddenWith(secrets), maps.Keys(userfile.ProtectedPaths()))
		view := confine.NewView(hidden, []string{plugindata.Of(c.Dir, s.Name).Data()}, named)
		staysConfined := s.Unconfined != nil || !view.LosesWrites(confine.PathsIn(s.Env))
		if conflict := view.Conflict(staysConfined); conflict != "" {
			notes = append(notes, "service "+s.Name+": "+conflict)
		}
	}
	return notes
}

// effectiveSettings is like ConfiguredSettings, but includes those that are stored with the plugin. It ignores
// errors, which New reports.
func (s *Service) effectiveSettings() tomlconf.Table {
	text := ""
	if c, entry, ok := s.stored(); ok {
		text, _ = c.Settings(entry)
	}
	text, _ = s.mergeSettings(text)
	settings, _ := tomlconf.ParseTable(text)
	return settings
}
