package upprocess

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/serviceset"
)

// ErrRestart is returned for a reload with a change that requires a restart.
var ErrRestart = errors.New("nothing was changed: restart the process to apply it")

var errStopping = errors.New("the process is stopping")

// A reload holds the state of a Reload. Everything that can fail is prepared before any running
// part is changed.
type reload struct {
	terms     serviceset.Terms
	postponed []string // as in adopter
	// defersRestarts lets a running site keep the settings that only a restart could change. A site may stop at any
	// time, so the step that decides whether it is kept or started also decides that.
	defersRestarts bool

	routers *routerChange
	next    []*Site
	added   []*Site
	kept    []keptSite
}

type keptSite struct {
	*Site
	services []serviceset.Service
	deployed bool
	change   *serviceset.Change
}

// Reload adds and removes sites, routers and services so that they match next, and applies the
// settings of services. Sites that have stopped are started again. Unchanged parts are not
// disturbed, and nothing changes if next is invalid. The other fields of Config must be unchanged.
func (p *Process) Reload(ctx context.Context, next Config) (err error) {
	defer func() { err = p.warnOfRestart(err) }()
	next, err = next.complete()
	if err != nil {
		return err
	}
	if err := next.checkServingAlone(); err != nil {
		return err
	}
	select {
	case <-p.running:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	p.changeMu.Lock()
	defer p.changeMu.Unlock()
	if p.finished || p.ctx.Err() != nil {
		return errStopping
	}

	h := &p.revisions
	if h.awaited.Load() && len(h.config.Load().sites()) > 0 {
		return errors.New("the machine is adopting a revision: try again when onelease status shows that in force, or restart the process")
	}
	next, err = next.with(h.config.Load().revision())
	if err != nil {
		return err
	}
	if err := h.checkOwnPrivacy(&next, nil); err != nil {
		return err
	}
	if err := h.checkOwnEdits(); err != nil {
		return err
	}
	if err := h.checkListedNames(&next); err != nil {
		return err
	}
	if err := next.checkLinkedData(); err != nil {
		return err
	}
	if err := p.checkClients(ctx, &next); err != nil {
		return err
	}
	if len(next.sites()) == 0 && len(p.Sites()) > 0 {
		return errors.New("nothing to serve: keep a [[service]] or a [[site]] until a revision replaces it")
	}
	if losses := p.dataLosses(next.sites()); len(losses) > 0 {
		return serviceset.DataLossError(losses[0].Text)
	}
	if err := h.checkNextStart(ctx, &next); err != nil {
		return err
	}
	if err := p.keepFirstKeys(&next); err != nil {
		return err
	}
	defer p.awaitExits(ctx)
	if err := p.reload(ctx, &reload{postponed: h.postponed}, &next); err != nil {
		return err
	}

	h.config.Store(&next)
	h.overridden.Store(nil)
	h.awaited.Store(len(p.Sites()) == 0)
	return nil
}

// reload makes the process match a valid Config. With Terms.Strict, changes of services stay in Site.open. The
// caller must hold p.changeMu.
func (p *Process) reload(ctx context.Context, r *reload, next *Config) (err error) {
	if err = p.plan(r, next); err == nil {
		err = p.prepare(ctx, r)
	}
	if err != nil {
		return r.abort(err)
	}
	return p.commit(r, next)
}

func (p *Process) plan(r *reload, next *Config) error {
	routers, err := next.configuredRouters()
	if err != nil {
		return err
	}
	r.routers, err = p.routers.plan(routers)
	if err != nil {
		return err
	}
	current := p.Sites()
	for _, cfg := range next.sites() {
		i := slices.IndexFunc(current, func(s *Site) bool { return s.name == cfg.Name && (!s.stopped() || s.retirement.status() != nil) })
		if i >= 0 {
			err = r.keep(current[i], cfg)
		} else {
			err = r.add(next, cfg)
		}
		if err != nil {
			return err
		}
	}
	for _, old := range slices.Concat(current, p.removedSites()) {
		for _, s := range r.added {
			if !old.stopped() && !slices.Contains(r.next, old) && (old.name == s.name || old.b32 == s.b32) {
				return fmt.Errorf("site %s has the keys or the name of site %s, which has not stopped yet: remove that, and add this one when its streams have drained", s.Name(), old.Name())
			}
		}
	}
	return checkDistinct(r.next)
}

func (r *reload) add(next *Config, cfg SiteConfig) error {
	policy := next.failurePolicy()
	if !r.terms.Force { // somebody is waiting to hear of a mistake
		policy = min(policy, serviceset.RetryStarts)
	}
	s, err := newSite(next, cfg, policy)
	if err == nil {
		r.next = append(r.next, s)
		r.added = append(r.added, s)
	}
	return err
}

func (r *reload) keep(s *Site, cfg SiteConfig) error {
	if r.defersRestarts && s.retirement.status() == nil {
		cfg = s.attainable(cfg)
	}
	keys := fixedKeys(s.cfg, cfg)
	if cfg.deployed {
		keys = restartKeys(s.cfg, cfg)
	}
	if len(keys) > 0 {
		return s.wrap(fmt.Errorf("%s: %w, or remove the site and add it again", strings.Join(keys, ", "), ErrRestart))
	}
	r.next = append(r.next, s)
	if s.stopped() || s.restarts.Load() || s.open != nil || slices.Contains(r.postponed, s.name) {
		return nil
	}
	change, err := s.set.Plan(cfg.Services, r.terms)
	if err == nil {
		r.kept = append(r.kept, keptSite{s, cfg.Services, cfg.deployed, change})
	}
	return s.wrap(err)
}

// fixedKeys returns the keys that differ, but cannot change while a site runs.
func fixedKeys(prev, next SiteConfig) []string {
	return tomlkeys.Changed(tomlkeys.Keys(prev), reflect.ValueOf(prev), reflect.ValueOf(next))
}

func (p *Process) prepare(ctx context.Context, r *reload) error {
	if err := r.routers.start(); err != nil {
		return err
	}
	for _, s := range r.kept {
		if err := s.continueServices(p.cfg.Dir, s.services); err != nil {
			return s.wrap(err)
		}
	}
	trials, trialCtx := errgroup.WithContext(ctx)
	for _, s := range r.kept {
		trials.Go(func() error {
			if err := s.change.Prepare(trialCtx); err != nil {
				return s.wrap(s.change.Abort(err))
			}
			return nil
		})
	}
	if err := trials.Wait(); err != nil {
		return err
	}
	for _, s := range r.added { // last, because they create directories and keys
		if err := p.startSite(ctx, s, r.routers.next); err != nil {
			return err
		}
	}
	return nil
}

// abort undoes a reload, and returns the reason together with any further errors.
func (r *reload) abort(reason error) error {
	err := reason
	for _, s := range r.kept {
		_ = s.change.Abort(reason) // the result only adds to the reason
	}
	for _, s := range r.added {
		err = errors.Join(err, s.close())
	}
	if r.routers != nil {
		err = errors.Join(err, closeRouters(r.routers.add))
	}
	return err
}

func (p *Process) commit(r *reload, next *Config) (err error) {
	old := p.Sites()
	drained := p.drainedRouters()
	for _, s := range r.kept {
		if r.terms.Strict && s.change.IsOnTrial() {
			s.open = s.change
		} else {
			err = errors.Join(err, s.wrap(s.change.Commit()))
		}
		s.mu.Lock()
		s.cfg.Services = s.services
		s.cfg.deployed = s.deployed
		s.mu.Unlock()
		s.announceServices()
	}
	if p.machine != nil {
		p.machine.Configure(next.routerNames(), next.machineSites(r.next))
		err = errors.Join(err, p.changeFrontends(r.routers))
	}
	for _, s := range slices.Concat(old, p.removedSites()) { // draining sites need routers too
		if failed := r.routers.apply(s); !errors.Is(failed, net.ErrClosed) {
			err = errors.Join(err, failed)
		}
	}
	for _, router := range r.routers.remove {
		delete(drained, router.Name)
	}
	p.routers.set(r.routers.next)
	p.mu.Lock()
	p.sites = r.next
	for _, s := range old {
		if !slices.Contains(r.next, s) && !s.stopped() {
			s.log.Info("site removed", "destination", s.b32, "drain-limit", backend.Duration(s.limits.Drain).String())
			s.stop()
			p.removed = append(p.removed, s)
		}
	}
	p.mu.Unlock()
	for _, s := range r.added {
		if s.log.Info("site added", "destination", s.URL()); s.newKeys {
			s.log.Info("keys generated", "file", s.keysFile(), "hint", "keep a copy")
		}
		s.drains = maps.Clone(drained)
		p.launch(s)
	}
	if !r.terms.Strict {
		p.recordAccessLists()
	}
	return errors.Join(err, closeRouters(r.routers.remove))
}
