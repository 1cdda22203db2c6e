package upprocess

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/rollout"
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

// checkOwnPrivacy returns an error if the machine's own file or flags describe a site as less private than it is in
// next. The map has the sites that are private regardless of next.
func (h *adopter) checkOwnPrivacy(next *Config, private map[string]string) error {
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
			return fmt.Errorf("site %s is to stay private even if this machine loses its directory, but its own file or flags would then admit others: %s",
				cfg.Called(), h.advisePrivacy(cfg, want))
		}
	}
	return nil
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
func (h *adopter) planPrivacy(e *rollout.Effects, next *Config) {
	private := h.privateSites()
	for _, cfg := range next.sites() {
		kind, isRunning := private[cfg.Name]
		switch {
		case !cfg.deployed || !isRunning || cfg.Private == kind:
		case cfg.Private == "":
			e.Refusals = append(e.Refusals, fmt.Sprintf("site %s is private for good, but this definition would make it public after the loss of its directory: %s",
				cfg.Called(), privacyLine(cfg, kind, "the definition")))
		default:
			e.OwnFileNeeds = append(e.OwnFileNeeds, fmt.Sprintf("site %s could start as a public one after the loss of a directory, unless you %s",
				cfg.Called(), privacyLine(cfg, cfg.Private, "each machine's own file that gives it services")))
		}
	}
}

// ownPrivacyInterval is how often watchOwnPrivacy checks.
const ownPrivacyInterval = 10 * time.Second

// watchOwnPrivacy keeps h.exposed up to date until ctx is canceled. In a cluster, a site can become private without
// this machine's consent. A single machine needs no further check once its file is right.
func (h *adopter) watchOwnPrivacy(ctx context.Context) {
	for {
		err := h.checkOwnPrivacy(h.config.Load(), h.privateSites())
		if err == nil {
			h.exposed.Store(nil)
		} else if h.exposed.Swap(&err) == nil {
			h.log.Warn("configuration file describes a private site as public", "err", err)
		}

		isSettled := err == nil && h.machine == nil
		if isSettled || !retry.Sleep(ctx, ownPrivacyInterval) {
			return
		}
	}
}
