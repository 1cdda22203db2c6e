package serviceset

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/namedpath"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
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

// CheckConfinement returns an ErrConfig for the first of the Services whose plugin would not start, because it cannot
// be confined. The secrets are those of SetSecrets.
//
// With forOtherUser, the caller is not the user who will run the plugins. It then cannot know whether they could write
// the caller's own files, and ignores those.
func (c *Config) CheckConfinement(secrets []string, forOtherUser bool) error {
	for _, s := range c.Services {
		if s.Builtin != "" || s.Unconfined {
			continue
		}
		newView := confine.NewView
		if s.IsOffline() {
			newView = confine.NewOfflineView
		}

		named := s.NamedPaths() // first, since it protects the settings file
		hidden := slices.AppendSeq(c.hiddenWith(secrets), maps.Keys(userfile.ProtectedPaths()))
		view := newView(hidden, []string{plugindata.Of(c.Dir, s.Name).Data()}, named)
		unsavable := view.Unsavable(namedpath.In(s.Env))
		if forOtherUser {
			unsavable = slices.DeleteFunc(unsavable, confine.IsOwn)
		}

		if err := view.CheckSupport(); err != nil {
			return userfile.Mark(fmt.Errorf("service %s: %w", s.Called(), err), ErrConfig)
		}
		if err := confine.CheckUnsavable(unsavable); err != nil {
			return userfile.Mark(fmt.Errorf("service %s: %w", s.Called(), err), ErrConfig)
		}
	}
	return nil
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
