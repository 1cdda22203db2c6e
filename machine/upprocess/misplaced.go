package upprocess

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/serviceset"
)

// TOML gives a line at the end of a site to the site's last table. A service's env and settings accept any key, so
// a site's key would have no effect there. Stored revisions are not checked, since they must keep running.

// checkMisplaced refuses a site's key in the env or the settings of a service.
func (c *Config) checkMisplaced() error {
	main := SiteConfig{PrivacySettings: c.PrivacySettings, Services: c.Services}
	if err := main.checkMisplaced(tomlconf.MoveAdvice()); err != nil {
		return err
	}
	for i, s := range c.Sites {
		if err := s.checkMisplaced(tomlconf.MoveAdvice("site")); err != nil {
			return inSite(err, i, s.Name)
		}
	}
	return nil
}

func (s *SiteConfig) checkMisplaced(advice string) error {
	for i, service := range s.Services {
		refuse := func(table, key string) error {
			err := fmt.Errorf("%s is a key of the site, but stands in the %s of service %s: %s", key, table, service.Called(), advice)
			return tomlconf.At(err, "service", i, table, key)
		}

		for _, key := range slices.Sorted(maps.Keys(service.Env)) {
			if isSiteKey(key) || makesPrivate(key, service.Env[key]) {
				return refuse("env", key)
			}
		}
		if key := unknownToBuiltin(service); key != "" {
			return refuse("settings", key)
		}
		if key := s.findProtection(service.Settings); key != "" {
			return refuse("settings", key)
		}
	}
	return nil
}

// isSiteKey reports whether a site has a key with exactly that spelling, which variables in upper case lack. A site
// that has lost its name or its services is refused anyway.
func isSiteKey(name string) bool {
	return name != "name" && name != "service" && hasKey(tomlkeys.Keys(SiteConfig{}), name)
}

func hasKey(keys []tomlkeys.Key, name string) bool {
	return slices.ContainsFunc(keys, func(k tomlkeys.Key) bool { return k.Name == name })
}

// makesPrivate reports whether a line would make a site private.
func makesPrivate(key string, value any) bool {
	kind, _ := value.(string)
	return strings.EqualFold(key, "private") && kind != "" && blind.Auth(kind).Check() == nil
}

// unknownToBuiltin returns a site's key among the settings of a built-in service that has no such setting, or "".
func unknownToBuiltin(service serviceset.Service) string {
	if service.SettingsKind() == "" {
		return ""
	}
	for _, key := range slices.Sorted(maps.Keys(service.Settings)) {
		name := strings.ToLower(key)
		if isSiteKey(name) && !hasKey(serviceset.BuiltinKeys(service.SettingsKind()), name) {
			return key
		}
	}
	return ""
}

// findProtection returns a key, at any depth of a service's settings, that is meant to protect the site, or "".
// A plugin may have settings with the names of a site's keys, so the value must fit too.
func (s *SiteConfig) findProtection(settings any) string {
	switch settings := settings.(type) {
	case []any:
		for _, element := range settings {
			if key := s.findProtection(element); key != "" {
				return key
			}
		}
	case tomlconf.Table:
		for _, key := range slices.Sorted(maps.Keys(settings)) {
			if s.isProtection(key, settings[key]) {
				return key
			}
			if inner := s.findProtection(settings[key]); inner != "" {
				return inner
			}
		}
	}
	return ""
}

func (s *SiteConfig) isProtection(key string, value any) bool {
	switch strings.ToLower(key) {
	case "clients":
		_, isPath := value.(string)
		return isPath && s.Clients == "" && blind.Auth(s.Private).HasClients()
	case "one-at-a-time":
		_, isList := value.([]any)
		return isList && len(s.OneAtATime) == 0
	}
	return makesPrivate(key, value)
}
