package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/sitestate"
)

// Every file that describes a private site must say so: its definition, and each machine's own file that gives it
// services. After the loss of a directory the site starts from such a file, and an older copy of its keys has no mark.

// findFlagSites names the sites whose own services are not in the machine's file. That holds only at the start.
func (h *adopter) findFlagSites() (names []string) {
	written := h.readTables()
	for _, s := range h.cfg.tables() {
		if len(s.Services) > 0 && len(siteCalled(written, s.Called()).Services) == 0 {
			names = append(names, s.Called())
		}
	}
	return names
}

// An exposure is a site that the machine's own file or flags describe as less private than it is.
type exposure struct {
	site SiteConfig
	err  error
}

// checkOwnPrivacy returns the first exposure of next. It excuses a deployed site of which the status warns already,
// since a refusal would not protect that, and may keep its operator from a rollback.
func (h *adopter) checkOwnPrivacy(next *Config, private map[string]string) error {
	known := h.knownExposures()
	for _, e := range h.exposures(next, private) {
		isKnown := slices.ContainsFunc(known, func(other exposure) bool { return other.site.Name == e.site.Name })
		if !isKnown || !e.site.deployed {
			return e.err
		}
	}
	return nil
}

// knownExposures returns the last result of watchOwnPrivacy.
func (h *adopter) knownExposures() []exposure {
	if known := h.exposed.Load(); known != nil {
		return *known
	}
	return nil
}

// exposures returns those of next. The map has the sites that are private regardless of next.
func (h *adopter) exposures(next *Config, private map[string]string) (all []exposure) {
	readTables := sync.OnceValue(h.readTables)
	for _, cfg := range next.sites() {
		want := cmp.Or(cfg.Private, private[cfg.Name])
		isRevised := cfg.deployed || siteCalled(h.config.Load().sites(), cfg.Called()).deployed
		isOwnSetting := cfg.Private != "" && !isRevised
		if want == "" || isOwnSetting {
			continue
		}

		own := siteCalled(readTables(), cfg.Called())
		if slices.Contains(h.flagSites, cfg.Called()) {
			loaded := siteCalled(next.tables(), cfg.Called())
			own.Services = loaded.Services
			own.Private = cmp.Or(own.Private, loaded.Private)
		}
		if len(own.Services) > 0 && own.Private != want {
			err := fmt.Errorf("site %s is to stay private even if this machine loses its directory, but its own file or flags would then admit others: %s",
				cfg.Called(), h.advisePrivacy(cfg, want))
			all = append(all, exposure{cfg, err})
		}
	}
	return all
}

func (h *adopter) advisePrivacy(cfg SiteConfig, kind string) string {
	if h.cfg.File == "" {
		return "restart onelease up with --private " + kind
	}
	return privacyLine(cfg, kind, userfile.Quote(h.cfg.File))
}

// privacyLine says where the setting belongs in a file.
func privacyLine(cfg SiteConfig, kind, file string) string {
	if cfg.Name == "" {
		return fmt.Sprintf("set private = %q at the top of %s", kind, file)
	}
	return fmt.Sprintf("set private = %q below name = %q in %s", kind, cfg.Name, file)
}

// planPrivacy applies the rule to a revision's definition, and to the files of machines that take no part.
func planPrivacy(e *rollout.Effects, next *Config, private map[string]string) {
	for _, cfg := range next.sites() {
		kind, isKnown := private[cfg.Name]
		switch {
		case !cfg.deployed || !isKnown || cfg.Private == kind:
		case cfg.Private == "":
			e.Refusals = append(e.Refusals, describePublicDefinition(cfg, kind))
		default:
			e.OwnFileNeeds = append(e.OwnFileNeeds, fmt.Sprintf("site %s could start as a public one after the loss of a directory, unless you %s",
				cfg.Called(), privacyLine(cfg, cfg.Private, "each machine's own file that gives it services")))
		}
	}
}

func describePublicDefinition(cfg SiteConfig, kind string) string {
	return fmt.Sprintf("site %s is private for good, but its definition would make it public after the loss of its directory: %s",
		cfg.Called(), privacyLine(cfg, kind, "the definition"))
}

// addReturningPrivacy adds to the result of privateSites the candidates that were private when they were removed.
func (h *adopter) addReturningPrivacy(private map[string]string, candidates []*Site) {
	for _, candidate := range candidates {
		if h.runningSite(candidate.name) != nil {
			continue
		}
		keys, err := h.rehearsalKeys(candidate)
		if err != nil { // checkDataOwner reports it
			continue
		}

		stored, _ := sitestate.FindSingle(h.cfg.Dir, keys.Destination.Hash()) // as in checkNewSite
		auth := blind.Auth(stored.Privacy.Auth)
		if h.machine != nil {
			auth = cmp.Or(privacy.AuthOf(h.machine.Store().State(), keys.Destination.Hash()), auth)
		}
		if auth != "" {
			private[candidate.name] = string(auth)
		}
	}
}

// ownPrivacyInterval is how often watchOwnPrivacy checks.
const ownPrivacyInterval = 10 * time.Second

// watchOwnPrivacy keeps h.exposed up to date until ctx is canceled. In a cluster, a site can become private without
// this machine's consent, and a rollback can return to a definition without the setting.
func (h *adopter) watchOwnPrivacy(ctx context.Context) {
	for {
		now := h.config.Load()
		private := h.privateSites()
		all := h.exposures(now, private)
		for _, cfg := range now.sites() {
			if kind := private[cfg.Name]; cfg.deployed && cfg.Private == "" && kind != "" {
				all = append(all, exposure{cfg, errors.New(describePublicDefinition(cfg, kind) + ", and apply that")})
			}
		}

		if len(all) > 0 && len(h.knownExposures()) == 0 {
			h.log.Warn("a file describes a private site as public", "err", all[0].err)
		}
		h.exposed.Store(&all)

		if !retry.Sleep(ctx, ownPrivacyInterval) {
			return
		}
	}
}

// RepeatsPrivacy reports whether the key private of next only repeats what a revision says of the main site. A reload
// can then take it.
func (p *Process) RepeatsPrivacy(next Config) bool {
	main := siteCalled(p.revisions.config.Load().sites(), MainSite)
	return main.deployed && next.Private != "" && next.Private == p.revisions.privateSites()[main.Name]
}
