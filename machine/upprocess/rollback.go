package upprocess

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	sitefiles "github.com/onelease/onelease/plugins/site"
)

// This file finds out whether a revision would bring an earlier version back.

// planReturn adds what a command needs to refuse a rollback from now to next.
func (h *adopter) planReturn(ctx context.Context, e *rollout.Effects, now, next *Config) {
	e.Programs = h.unstoredPrograms(next, (*serviceset.Set).ConfiguredProgram)
	for _, s := range h.Sites() {
		var services []serviceset.Service
		if i := indexOfSite(next.sites(), s.Name()); i >= 0 {
			services = next.sites()[i].Services
		}
		for _, name := range s.set.MissedRestores(services) {
			e.MissedRestores = append(e.MissedRestores, s.Name()+"/"+name)
		}
	}

	returnsToOwnFile := now.revision() != nil && next.revision() == nil
	differs := func(cfg SiteConfig) bool { return !h.isServed(ctx, cfg) }
	if returnsToOwnFile && len(now.sites()) == len(next.sites()) && !slices.ContainsFunc(next.sites(), differs) {
		e.Unrestored = append(e.Unrestored, "the machine's own file has the same settings, programs and pages as the revision in force")
	}
}

// unstoredPrograms returns the checksums of the plugins of which no revision has a copy.
func (h *adopter) unstoredPrograms(c *Config, sumOf func(*serviceset.Set, serviceset.Service) string) rollout.Programs {
	programs := rollout.Programs{}
	for _, cfg := range c.sites() {
		s := h.runningSite(cfg.Name)
		for _, service := range cfg.Services {
			if s != nil && service.Builtin == "" && !service.Deployed {
				name := fmt.Sprintf("site %s: service %s: %s", s.Name(), service.Name, cmp.Or(service.Plugin.Value, service.Path, service.Files, service.Program, "its command"))
				programs[name] = sumOf(s.set, service)
			}
		}
	}
	return programs
}

// isServed reports whether a site differs from the running one only in where its files are.
func (h *adopter) isServed(ctx context.Context, next SiteConfig) bool {
	s := h.runningSite(next.Name)
	if s == nil {
		return false
	}
	before := flatten(s.config())
	for _, key := range changedKeys(before, flatten(next)) {
		isPath := key == "keys" || h.cfg.isDeployedPath(strings.TrimPrefix(before[key].value, "["))
		if !isPath {
			return false
		}
	}

	sameProgram := func(a, b serviceset.Service) bool { return s.set.ConfiguredProgram(a) == s.set.ConfiguredProgram(b) }
	sameContent := func(a, b *sitefiles.Service) bool {
		var none revision.Fingerprint
		return none.Update(ctx, a).Content == none.Update(ctx, b).Content
	}
	return slices.EqualFunc(s.Services(), next.Services, sameProgram) &&
		maps.EqualFunc(newComparison(s.config()).static, newComparison(next).static, sameContent)
}
