package serviceset

import (
	"fmt"
	"maps"
	"strings"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
)

// A built-in service ignores the case of its keys. A plugin's keys are its own business, and stay as they are.

// ConfiguredSettings returns the content of SettingsFile, overridden by Settings. The keys of a built-in service are
// in lower case.
func (s *Service) ConfiguredSettings() (tomlconf.Table, error) {
	if s.SettingsKind() == "" {
		return s.WrittenSettings()
	}
	text, err := s.mergeSettings("")
	if err != nil {
		return nil, err
	}
	return tomlconf.ParseLowerCase(text)
}

// WrittenSettings is like ConfiguredSettings, but keeps the spelling of all keys. It is only for what is compared with
// the results of earlier releases.
func (s *Service) WrittenSettings() (tomlconf.Table, error) {
	text, err := s.mergeSettings("")
	if err != nil {
		return nil, err
	}
	return tomlconf.ParseTable(text)
}

// Override returns a copy of settings with the values of override, however the service's keys are spelled in each.
func (s *Service) Override(settings, override tomlconf.Table) tomlconf.Table {
	merged := tomlconf.Merge(settings, override)
	if s.SettingsKind() == "" {
		return merged
	}

	for overriding := range override {
		maps.DeleteFunc(merged, func(key string, _ any) bool {
			_, isOverriding := override[key]
			return !isOverriding && strings.EqualFold(key, overriding)
		})
	}
	return merged
}

// mergeSettings returns the service's effective settings. It starts from the settings file or, if
// there is none, from the settings argument, and overrides them with s.Settings.
func (s *Service) mergeSettings(settings string) (string, error) {
	if s.SettingsFile != "" {
		text, err := s.readFile()
		if err != nil {
			return "", userfile.Mark(fmt.Errorf("settings of service %s, from %s: %w", s.Name, s.SettingsFile, err), ErrConfig)
		}
		settings = text
	}
	if len(s.Settings) == 0 {
		return settings, nil // with its comments
	}

	table, err := tomlconf.ParseTable(settings)
	if err == nil {
		settings, err = tomlconf.MergeText("", s.Override(table, s.Settings))
	}
	if err != nil {
		return "", userfile.Mark(fmt.Errorf("settings of service %s: %w", s.Name, err), ErrConfig)
	}
	return settings, nil
}

// readFile returns the text of the settings file, in whichever encoding an editor saved it.
func (s *Service) readFile() (string, error) {
	b, err := userfile.Read(s.SettingsFile, maxFile, "settings file")
	if err != nil {
		return "", err
	}
	userfile.Protect(s.SettingsFile, "settings file")
	text, err := userfile.TextOf(b)
	return string(text), err
}
