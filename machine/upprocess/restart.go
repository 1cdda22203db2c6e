package upprocess

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/monitor/admin"
)

// A revision starts new sites, and restarts those with settings that cannot change while they run. Each site goes
// its own way, so that one's drain never delays another's return.

// A start is a site that a revision starts.
type start struct {
	name string
	// old must stop first. It is nil for a new site.
	old      *Site
	wasReady bool
	standard trial.Standard
}

// restartKeys returns the keys for which a revision restarts a site. Check has made sure that another key file
// has the same keys.
func restartKeys(prev, next SiteConfig) []string {
	return slices.DeleteFunc(fixedKeys(prev, next), func(key string) bool {
		takesList := len(next.OneAtATime) > 0 && (key == "one-at-a-time" || key == "failover-delay") // see applyLists
		return takesList || key == "keys" || key == "private" || key == "clients"
	})
}

// restartReasons returns the restartKeys of a running site, and "sam" if that service needs a restart.
func (s *Site) restartReasons(next SiteConfig) []string {
	reasons := restartKeys(s.config(), next)
	if s.set.NeedsRestart(next.Services) {
		reasons = append(reasons, "sam")
	}
	return reasons
}

// planStarts lists the sites that a reload alone does not bring to the wanted state, or that need a trial.
func (h *adopter) planStarts(ctx context.Context, wanted *Config, terms serviceset.Terms) (all []start) {
	for _, cfg := range wanted.sites() {
		s := h.runningSite(cfg.Name)
		switch {
		case s == nil && h.wasTakenOver(cfg.Name):
		case s == nil:
			all = append(all, start{name: cfg.Name, old: h.drainingSite(cfg.Name)})
		case s.restarts.Load(): // for a trial that has failed meanwhile
			all = append(all, start{name: cfg.Name, old: s, wasReady: true})
		case len(s.restartReasons(cfg)) > 0:
			restart := start{name: cfg.Name, old: s, wasReady: s.isConnected()}
			if !terms.Force {
				restart.standard = s.set.Standard(ctx)
			}
			all = append(all, restart)
		}
	}
	return all
}

// wasTakenOver reports whether another process serves a site now, so that no reload starts it.
func (p *Process) wasTakenOver(name string) bool {
	return slices.ContainsFunc(p.Sites(), func(s *Site) bool { return s.name == name && s.retirement.status() != nil })
}

// drainingSite returns the removed site with a SiteConfig.Name that has not stopped yet, or nil.
func (p *Process) drainingSite(name string) *Site {
	for _, s := range p.removedSites() {
		if s.name == name {
			return s
		}
	}
	return nil
}

// approach is a reload that leaves out what needs a restart, and the sites that are still draining.
func (h *adopter) approach(ctx context.Context, wanted *Config, terms serviceset.Terms) error {
	now := wanted.withoutSites(func(cfg SiteConfig) bool { return h.drainingSite(cfg.Name) != nil })
	return h.reload(ctx, &reload{terms: terms, postponed: h.postponed, defersRestarts: true}, now)
}

// attainable returns what a running site can take of wanted. It gets only its new services, so that these pass their
// trial while the old ones can still take over.
func (s *Site) attainable(wanted SiteConfig) SiteConfig {
	kept := s.config()
	kept.deployed = wanted.deployed
	if !s.set.NeedsRestart(wanted.Services) {
		kept.Services = wanted.Services
	}
	return kept
}

// runStarts stops the old sites, and starts each again as soon as it has stopped. It returns at the first failure.
func (h *adopter) runStarts(ctx context.Context, starts []start, wanted *Config, terms serviceset.Terms) error {
	for _, st := range starts {
		if st.old != nil {
			st.old.stopForRestart()
		}
	}

	var reloadMu syncs.Mutex
	checks := make([]func() error, len(starts))
	group, groupCtx := errgroup.WithContext(ctx)
	for i, st := range starts {
		group.Go(func() (err error) {
			if st.old != nil {
				if err := h.awaitStop(groupCtx, st.old); err != nil {
					return err
				}
				reloadMu.Lock()
				err = h.approach(ctx, wanted, terms)
				reloadMu.Unlock()
			}
			if err == nil {
				checks[i], err = h.prove(groupCtx, st, terms)
			}
			return err
		})
	}
	err := group.Wait()
	if err == nil && !terms.Force {
		h.checks = map[string]func() error{}
		for i, st := range starts {
			h.checks[st.name] = checks[i]
		}
	}
	return err
}

// stopForRestart begins the stop of a site that is to return.
func (s *Site) stopForRestart() {
	if change := s.takeOpen(); change != nil {
		_ = change.Commit() // the restart replaces these services too
	}
	if !s.restarts.Swap(true) {
		s.log.Info("site restarting for a revision")
	}
	s.stop()
}

func (h *adopter) awaitStop(ctx context.Context, s *Site) error {
	select {
	case <-s.done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if h.ctx.Err() != nil {
		return errStopping
	}
	return nil
}

const (
	// readyTimeout is how long a restarted site may take to become ready again.
	readyTimeout      = 5 * time.Minute
	readyPollInterval = 250 * time.Millisecond
)

// prove runs the trial of a site that has been started, and waits until one that was ready is so again. It returns
// a function that reports later failures.
func (h *adopter) prove(ctx context.Context, st start, terms serviceset.Terms) (_ func() error, err error) {
	at := slices.IndexFunc(h.Sites(), func(s *Site) bool { return s.name == st.name })
	if at < 0 {
		return nil, errStopping
	}
	s := h.Sites()[at]
	var check func() error
	if !terms.Force {
		check, err = s.set.Prove(ctx, st.standard, terms)
		if err != nil {
			return nil, s.wrap(err)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for st.wasReady && !s.isConnected() {
		if s.stopped() || !retry.Sleep(ctx, readyPollInterval) {
			return nil, cmp.Or(s.failure(), fmt.Errorf("after its restart, site %s is %s", s.Name(), s.watch().Line()))
		}
	}
	return func() error { return s.wrap(check()) }, nil
}

// failure returns why a site has stopped, or nil.
func (s *Site) failure() error {
	if s.stopped() {
		return s.err
	}
	return nil
}

// isConnected reports whether a site is ready, apart from its services, which their trial judges.
func (s *Site) isConnected() bool {
	return !slices.ContainsFunc(s.watch().Checks, func(c admin.Check) bool { return !c.OK && !c.Advisory && !c.IsService() })
}
