package upprocess

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/monitor/admin"
)

// Adopt implements rollout.Machine. It is a reload, followed by what a reload refuses: the restart of sites whose
// other settings have changed, and privacy. On trial, the old services keep running until the next call.
func (h *adopter) Adopt(ctx context.Context, r *revision.Installed, how rollout.Terms) error {
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	if h.finished || h.ctx.Err() != nil {
		return errStopping
	}
	if err := h.endTrial(how.Confirms); err != nil {
		return err
	}
	next, err := h.config.Load().with(r)
	if err != nil {
		return err
	}
	if err := next.checkHops(); err != nil {
		return err
	}

	// A plugin that could read a new site's keys would be restarted to hide them, and so fail its trial.
	h.adopting.Store(&next)
	defer h.adopting.Store(nil)

	h.awaited.Store(true)
	if how.OnTrial {
		err = h.try(ctx, &next, serviceset.Terms{Strict: true, MayLosePages: how.MayLosePages})
	} else {
		err = h.settle(ctx, &next, how)
	}
	if err != nil {
		return withRemedy(err)
	}

	h.Withhold(nil)
	h.awaited.Store(how.OnTrial || len(h.Sites()) == 0) // a revert restarts the sites that a trial has stopped
	if !how.OnTrial {
		h.awaitExits(ctx)
	}
	return nil
}

// try runs the trial of next, without anything that a revert could not undo.
func (h *adopter) try(ctx context.Context, next *Config, terms serviceset.Terms) error {
	h.awaitChangingSites(ctx, next)
	added := h.newSites(next)
	wanted := h.reversible(next, added)

	// The release of a plugin with data pauses it until the confirmation, so its site changes after everything else.
	for _, cfg := range wanted.sites() {
		if h.releasesData(cfg) {
			h.postponed = append(h.postponed, cfg.Name)
		}
	}
	var trials errgroup.Group
	trials.Go(func() error { return h.rehearse(ctx, next, added, terms) })
	trials.Go(func() error { return h.reach(ctx, next, wanted.mapSites(h.withoutPostponed), terms) })
	err := trials.Wait()
	postponed := h.postponed
	h.postponed = nil
	if err != nil || len(postponed) == 0 {
		return err
	}

	for _, name := range postponed {
		delete(h.checks, name) // the Change watches the site from now on
	}
	return h.approach(ctx, wanted, terms)
}

// releasesData reports whether a running site would release a plugin that has data.
func (h *adopter) releasesData(next SiteConfig) bool {
	s := h.runningSite(next.Name)
	return s != nil && len(s.set.Releases(next.Services)) > 0
}

// withoutPostponed returns a postponed site with its running services. Only a service sam that needs a restart is new.
func (h *adopter) withoutPostponed(next SiteConfig) SiteConfig {
	s := h.runningSite(next.Name)
	if s == nil || !slices.Contains(h.postponed, next.Name) {
		return next
	}
	services := slices.Clone(s.Services())
	isSAM := func(service serviceset.Service) bool { return service.Builtin == "sam" }
	if at := slices.IndexFunc(services, isSAM); at >= 0 && s.set.NeedsRestart(next.Services) {
		services[at] = next.Services[slices.IndexFunc(next.Services, isSAM)]
	}
	next.Services = services
	return next
}

// awaitChangingSites lets the sites whose services change finish their start, which the previous revision may
// only just have begun.
func (h *adopter) awaitChangingSites(ctx context.Context, next *Config) {
	var starts sync.WaitGroup
	for _, cfg := range next.sites() {
		if s := h.runningSite(cfg.Name); s != nil && !reflect.DeepEqual(s.config().Services, cfg.Services) {
			starts.Go(func() { s.set.AwaitServing(ctx) })
		}
	}
	starts.Wait()
}

// settle serves a confirmed revision.
func (h *adopter) settle(ctx context.Context, next *Config, how rollout.Terms) error {
	if err := h.keepFirstKeys(next); err != nil {
		return err
	}
	if how.Confirms && h.machine != nil {
		if err := h.orderAdditions(ctx, next, how.First); err != nil {
			return err
		}
	}
	changedLists := slices.DeleteFunc(slices.Clone(next.sites()), func(cfg SiteConfig) bool { return !h.changesList(cfg) })
	if err := h.reach(ctx, next, next, serviceset.Terms{Force: true}); err != nil {
		return err
	}
	if err := h.makePrivate(ctx, next); err != nil {
		return err
	}
	h.recordOwnFile()
	if how.Confirms {
		h.awaitLists(ctx, next.sites(), changedLists)
		for _, s := range h.Sites() {
			s.set.AwaitReplication(ctx)
		}
	}
	return nil
}

// reach makes the sites match wanted, which is next or the part of it that is on trial.
func (h *adopter) reach(ctx context.Context, next, wanted *Config, terms serviceset.Terms) error {
	if terms.Force {
		h.applyLists(wanted)
	}
	starts := h.planStarts(ctx, wanted, terms)
	if err := h.approach(ctx, wanted, terms); err != nil {
		return err
	}
	h.config.Store(next)
	return h.runStarts(ctx, starts, wanted, terms)
}

var errReverted = errors.New("the revision was reverted")

// endTrial lets the old services drain if a revision on trial has been confirmed. Otherwise they get their
// visitors back.
func (h *adopter) endTrial(isConfirmed bool) (err error) {
	h.checks = nil
	h.endRehearsals()
	for _, s := range h.Sites() {
		switch change := s.takeOpen(); {
		case change == nil:
		case isConfirmed:
			err = errors.Join(err, change.Commit())
		default:
			if result := change.Abort(errReverted); errors.Is(result, serviceset.ErrDown) {
				err = errors.Join(err, s.wrap(result))
			}
		}
	}
	return err
}

// takeOpen returns and forgets s.open.
func (s *Site) takeOpen() *serviceset.Change {
	change := s.open
	s.open = nil
	return change
}

// reversible returns next without what no revert could undo: privacy, a change of the machines that may have the live
// copy, and the addition and removal of sites. They wait for the confirmation.
func (h *adopter) reversible(next *Config, added []SiteConfig) *Config {
	now := h.config.Load().sites()
	wanted := next.mapSites(func(cfg SiteConfig) SiteConfig {
		if i := indexOfSite(now, cfg.Called()); i >= 0 {
			cfg.PrivacySettings = now[i].PrivacySettings
			cfg.ServingSettings = now[i].ServingSettings.withCaretakerOf(cfg.ServingSettings)
		}
		return cfg
	})
	wanted.merged.sites = slices.DeleteFunc(wanted.merged.sites, func(cfg SiteConfig) bool { return indexOfSite(added, cfg.Called()) >= 0 })
	for _, s := range h.Sites() {
		if !s.stopped() && indexOfSite(wanted.sites(), s.Name()) < 0 {
			wanted.merged.sites = append(wanted.merged.sites, s.config())
		}
	}
	wanted.merged.sortSites()
	return wanted
}

// applyLists gives the running sites their new one-at-a-time. Only the end of that setting needs a restart.
func (h *adopter) applyLists(next *Config) {
	for _, cfg := range next.sites() {
		s := h.runningSite(cfg.Name)
		if s == nil || s.member == nil || len(cfg.OneAtATime) == 0 {
			continue
		}
		s.member.SetOneAtATime(cfg.OneAtATime, time.Duration(cfg.FailoverDelay))
		s.mu.Lock()
		s.cfg.OneAtATime = cfg.OneAtATime
		s.cfg.FailoverDelay = cfg.FailoverDelay
		s.mu.Unlock()
	}
}

// withRemedy names the --drop with which an operator accepts a refusal.
func withRemedy(err error) error {
	if errors.Is(err, trial.ErrPages) || errors.Is(err, trial.ErrUnhealthy) {
		return fmt.Errorf("%w; to deploy the revision although its page or health check fails, add --drop %s", err, rollout.PageLoss)
	}
	return err
}

// Health implements rollout.Machine.
func (h *adopter) Health() error {
	for _, s := range h.Sites() {
		if err := s.failure(); err != nil {
			return err
		}
		if s.open != nil {
			if err := s.open.Check(); err != nil {
				return withRemedy(s.wrap(err))
			}
		}
	}
	for _, check := range h.checks {
		if err := check(); err != nil {
			return withRemedy(err)
		}
	}
	for _, r := range h.rehearsals {
		if err := r.failure(); err != nil {
			return withRemedy(err)
		}
	}
	return h.checkLists(h.config.Load()) // the live copy may have failed over since the plan
}

// checkLists refuses a list of machines that would move a live copy.
func (h *adopter) checkLists(next *Config) error {
	for _, cfg := range next.sites() {
		chosen := h.chosenFor(cfg.Called())
		if chosen == "" || h.machine.HasLostData(cfg.Called()) {
			continue
		}
		if len(cfg.OneAtATime) > 0 && !slices.Contains(cfg.OneAtATime, chosen) {
			return fmt.Errorf("site %s: one-at-a-time lacks %s, which has the live copy: list it until onelease cluster choose has moved that", cfg.Called(), chosen)
		}
	}
	return nil
}

// Withhold implements rollout.Machine. The reason counts as busy, which moves no live copy.
func (h *adopter) Withhold(reason error) {
	if reason != nil {
		reason = healthcheck.MarkBusy(reason)
	}
	for _, s := range h.Sites() {
		s.set.Withhold(reason)
	}
}

// silentPrograms returns a line for each program that has not answered as a plugin, also in the sites that a revision adds.
func (h *adopter) silentPrograms() (lines []string) {
	sites := slices.Clone(h.Sites())
	for s := range h.rehearsing.Range {
		sites = append(sites, s.(*Site))
	}

	for _, s := range sites {
		for _, line := range s.set.SilentPrograms() {
			lines = append(lines, "site "+s.Name()+": "+line)
		}
	}
	return lines
}

// Data implements rollout.Machine.
func (h *adopter) Data() (d rollout.Data) {
	d.Pauses = h.silentPrograms()
	for _, s := range h.Sites() {
		pauses, copies := s.set.DescribeData()
		for _, line := range pauses {
			d.Pauses = append(d.Pauses, "site "+s.Name()+": "+line)
		}
		for _, line := range copies {
			d.Copies = append(d.Copies, "site "+s.Name()+": "+line)
		}
		if h.isDrained() && s.set.HasLiveData() {
			const format = `%s has data of site %s, but is drained: run "onelease undrain %[1]s"`
			d.Drained = append(d.Drained, fmt.Sprintf(format, h.Machine(), s.Name()))
		}
		switch unbound, waiting := h.listState(s.config()); {
		case unbound != "":
			d.Unbound = append(d.Unbound, unbound)
		case waiting != "":
			d.Waiting = append(d.Waiting, waiting)
		}
	}
	d.Programs = h.unstoredPrograms(h.config.Load(), (*serviceset.Set).RunningProgram)
	var unused admin.Snapshot
	h.checkUnusedData(&unused, h.Sites(), h.removedSites())
	for _, c := range unused.Checks {
		d.Copies = append(d.Copies, c.Name+": "+c.Text)
	}
	return d
}

// mapSites returns c with each site replaced by the result of change.
func (c Config) mapSites(change func(SiteConfig) SiteConfig) *Config {
	m := &merge{revision: c.revision()}
	for _, s := range c.sites() {
		m.sites = append(m.sites, change(s))
	}
	c.merged = m
	return &c
}

// withoutSites returns c without the sites for which omit reports true.
func (c Config) withoutSites(omit func(SiteConfig) bool) *Config {
	c.merged = &merge{revision: c.revision(), sites: slices.DeleteFunc(slices.Clone(c.sites()), omit)}
	return &c
}

// runningSite returns the site with a SiteConfig.Name, or nil.
func (p *Process) runningSite(name string) *Site {
	for _, s := range p.Sites() {
		if s.name == name && !s.stopped() {
			return s
		}
	}
	return nil
}

func (s *Site) config() SiteConfig {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cfg
}
