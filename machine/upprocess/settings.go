package upprocess

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	sitefiles "github.com/onelease/onelease/plugins/site"
)

// This file compares sites key by key: with a revision for its plan, and between machines for the status.

// A setting is the value of one key of a site or of its services.
type setting struct {
	value string
	// secret values are never printed.
	secret bool
	// common is what must be equal on all machines. It is empty if they may differ, or have a check of their own.
	common string
}

// flatten returns a site's settings by their keys, without those that belong to one machine.
func flatten(s SiteConfig) map[string]setting {
	return flattenWith(s, (*serviceset.Service).ConfiguredSettings)
}

// flattenAsWritten is like flatten, but keeps the capitals in a built-in service's keys, as own-file.json stores them.
// Its values must not be printed.
func flattenAsWritten(s SiteConfig) map[string]setting {
	return flattenWith(s, (*serviceset.Service).WrittenSettings)
}

func flattenWith(s SiteConfig, settingsOf func(*serviceset.Service) (tomlconf.Table, error)) map[string]setting {
	all := map[string]setting{}
	for _, key := range tomlkeys.Keys(s) {
		field := tomlkeys.Field(reflect.ValueOf(s), key.Name)
		isOmitted := key.Name == "name" || key.Table != nil || slices.Contains(machineSiteKeys, key.Name)
		if !isOmitted && !field.IsZero() {
			all[key.Name] = setting{value: fmt.Sprint(field)}
		}
	}
	for _, key := range tomlkeys.Keys(s.Visitors) {
		if limit, ok := all[key.Name]; ok {
			all[key.Name] = setting{value: limit.value, common: limit.value}
		}
	}

	for _, service := range s.Services {
		name := "service " + service.Called()
		all[name] = setting{value: cmp.Or(service.Builtin, service.Plugin.Value, service.Path), common: cmp.Or(service.Builtin, "plugin")}
		if service.Command != nil {
			all[name] = setting{value: cmp.Or(service.Program, service.Command[0]), common: "command"}
			args := fmt.Sprintf("%q", service.Command)
			all[name+" command"] = setting{value: args, common: args, secret: true} // an argument may be a password
		}
		if service.Files != "" {
			all[name+" files"] = setting{value: service.Files}
		}
		for key, value := range map[string]any{"start-limit": service.StartLimit, "unmanaged-data": service.UnmanagedData, "replicate-data": service.ReplicateData, "unconfined": service.Unconfined} {
			if !reflect.ValueOf(value).IsZero() {
				all[name+" "+key] = setting{value: fmt.Sprint(value)}
			}
		}
		for _, given := range service.Given() {
			all[name+" "+given.Key] = setting{value: fmt.Sprint(given.Value)}
		}
		for key, value := range service.Env {
			all[name+" env "+key] = setting{value: fmt.Sprint(value), secret: true}
		}
		settings, _ := settingsOf(&service) // Config.Check reports the error
		for key, value := range settings {
			all[name+": "+key] = serviceSetting(service.SettingsKind(), key, fmt.Sprint(value))
		}
	}
	return all
}

func serviceSetting(builtin, key, value string) setting {
	s := setting{value: value, common: value, secret: builtin == "" || key == "headers"}
	switch {
	case builtin == "sam" || key == pathSettings[builtin].key:
		s.common = ""
	case builtin == "proxy" && key == "target":
		s.common, _, _ = strings.Cut(value, ":")
	}
	return s
}

// changedKeys returns the keys whose values differ, sorted.
func changedKeys[V comparable](a, b map[string]V) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.DeleteFunc(slices.Compact(keys), func(key string) bool { return a[key] == b[key] })
}

func digestOf(value string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(value))) }

// StaticService returns the service site that has the given settings.
func StaticService(settings tomlconf.Table) (*sitefiles.Service, error) {
	s := new(sitefiles.Service)
	text, err := tomlconf.MergeText("", settings)
	if err == nil {
		err = tomlconf.DecodeMerged(text, s)
	}
	s.SetDefaults()
	return s, err
}

// A comparison is what the other machines compare of a running site.
type comparison struct {
	digests map[string]string // by key
	// static has the directories, by the key of their content. content is guarded by Site.mu.
	static  map[string]*sitefiles.Service
	content map[string]revision.Fingerprint
}

func newComparison(s SiteConfig) *comparison {
	c := &comparison{
		digests: commonDigests(flatten(s)),
		static:  map[string]*sitefiles.Service{},
		content: map[string]revision.Fingerprint{},
	}
	for _, service := range s.Services {
		settings, _ := service.ConfiguredSettings()
		if static, err := StaticService(settings); err == nil && service.Builtin == "site" {
			c.static["service "+service.Name+": the content of root"] = static
		}
	}
	return c
}

// commonDigests returns the digests of what must be equal on all machines.
func commonDigests(settings map[string]setting) map[string]string {
	digests := map[string]string{}
	for key, setting := range settings {
		if setting.common != "" {
			digests[key] = digestOf(setting.common)
		}
	}
	return digests
}

// Settings implements rollout.Machine.
func (h *adopter) Settings() rollout.Settings {
	all := rollout.Settings{}
	for _, s := range h.Sites() {
		if c := s.comparison.Load(); c != nil {
			all[rollout.InLowerCase(s.Name())] = s.withContent(c, c.digests)
			all[s.Name()+" on "+runtime.GOARCH] = s.programs() // compared only between machines of one architecture
		}
	}
	return all
}

// withContent returns a copy of digests, with those of the directories.
func (s *Site) withContent(c *comparison, digests map[string]string) map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	digests = maps.Clone(digests)
	for key := range c.static {
		digests[key] = ""
		if content := c.content[key].Content; !content.IsZero() {
			digests[key] = content.String()
		}
	}
	return digests
}

// programs returns the digests of the running plugins.
func (s *Site) programs() map[string]string {
	digests := map[string]string{}
	for _, service := range s.set.Status() {
		if service.Kind == "builtin" {
			continue
		}
		key := "service " + service.Name + ": the program"
		digests[key] = ""
		if len(service.Instances) > 0 && service.Instances[0].State == string(plugin.Running) {
			digests[key] = service.Instances[0].SHA256
		}
	}
	for name, sum := range s.set.InstalledPrograms() {
		digests["service "+name+": the installed program"] = sum
	}
	return digests
}

const (
	scanInterval = 2 * time.Second
	// scanShare is the inverse of the share of the time that scans may take.
	scanShare = 100
)

// scanContent keeps the fingerprints of the sites' directories current, until ctx is canceled.
func (h *adopter) scanContent(ctx context.Context) {
	for pause := scanInterval; retry.Sleep(ctx, pause); {
		began := time.Now()
		for _, s := range h.Sites() {
			if c := s.comparison.Load(); c != nil {
				h.scanSite(ctx, s, c)
			}
		}
		pause = max(scanInterval, scanShare*time.Since(began))
	}
}

func (h *adopter) scanSite(ctx context.Context, s *Site, c *comparison) {
	servesOwnFiles := func(m rollout.Report) bool { return m.Unreachable == "" && m.Serves.Digest.IsZero() }
	others := h.agent.Status().Machines[1:]
	for key, static := range c.static {
		isEqualAnyway := h.cfg.isDeployedPath(static.Root) && !slices.ContainsFunc(others, servesOwnFiles)
		if len(others) == 0 || isEqualAnyway {
			continue
		}

		next := c.content[key].Update(ctx, static) // only this goroutine writes
		s.mu.Lock()
		c.content[key] = next
		s.mu.Unlock()
	}
}
