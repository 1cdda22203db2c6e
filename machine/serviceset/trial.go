package serviceset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
)

// This file presents services of all kinds to package trial.

const (
	// probation is how long a new process, or anything that a revision adds, must serve before it is accepted.
	probation = 5 * time.Second
	// portTimeout is how long an added service that chooses its own ports may take to open one.
	portTimeout = 10 * time.Second
	// startPollInterval is how often it is checked meanwhile.
	startPollInterval = 10 * time.Millisecond
)

func (set *Set) newTrial(t Terms) *trial.Trial {
	return &trial.Trial{Patience: set.probation, KeepsHome: t.Strict, Lenient: t.MayLosePages || t.Force}
}

func (c *Change) newTrial() *trial.Trial {
	t := c.set.newTrial(c.terms)
	t.Before = asServices(c.prev)
	t.Promote = c.promote
	return t
}

func asServices(units []*unit) (all []trial.Service) {
	for _, u := range units {
		all = append(all, u)
	}
	return all
}

// measure notes the pages and the health of the services that change, before any of them stops.
func (c *Change) measure(ctx context.Context) {
	changing := c.outgoing()
	for _, update := range c.updates {
		changing = append(changing, update.unit)
	}
	c.trial.Measure(ctx, asServices(changing))
	for _, u := range changing {
		u.wasUnhealthy = u.Health() != nil
		if u.plugin != nil && !u.hasProcess() {
			c.trial.Standard.Failed = true
		}
	}
}

// enterCandidates completes the trial, once the new services have started.
func (c *Change) enterCandidates() {
	t := c.trial
	for _, u := range c.next {
		candidate, isNew := c.candidateFor(u)
		t.After = append(t.After, candidate.Service)
		if !isNew || u.isHeld() {
			continue
		}
		candidate.Name = u.Name
		t.Candidates = append(t.Candidates, u.withDemands(candidate))

		isAdded := slices.Contains(c.added, u)
		mayFailLater := isAdded && (u.plugin != nil || c.terms.Strict)
		if mayFailLater || candidate.IsNewProcess {
			t.Probation = c.set.probation
		}
	}
}

// candidateFor returns what will serve as u, and whether that differs from what does now.
func (c *Change) candidateFor(u *unit) (_ trial.Candidate, isNew bool) {
	excused := func() bool { return u.wasUnhealthy || u.mayLackApplication() }
	isFailing := func(old *unit) bool { return old.wasUnhealthy || old.Health() != nil }
	predecessors := c.leaving()
	excusedIfAdded := func() bool {
		hasNoStandard := len(predecessors) == 0 && !c.terms.Strict
		return hasNoStandard || u.mayLackApplication() || slices.ContainsFunc(predecessors, isFailing)
	}

	for _, r := range c.reloads {
		if r.unit == u && r.candidate != nil {
			candidate := *r.candidate
			candidate.MayBeUnhealthy = func() bool { return excused() || r.candidate.MayBeUnhealthy() }
			if slices.Contains(c.added, u) {
				candidate.MayBeUnhealthy = excusedIfAdded
			}
			return candidate, true
		}
	}
	for _, update := range c.updates {
		if update.unit == u && update.to.stop != nil {
			return trial.Candidate{Service: update.to}, true
		}
		if update.unit == u {
			return trial.Candidate{Service: u, MayBeUnhealthy: excused}, true
		}
	}
	return trial.Candidate{Service: u, MayBeUnhealthy: excusedIfAdded}, slices.Contains(c.added, u)
}

func (c *Change) promoteWithoutTrial() {
	if err := c.promote(); err != nil {
		c.set.log.Error("cannot open a port", "err", err)
	}
	for _, candidate := range c.trial.Candidates {
		if candidate.Promote != nil {
			candidate.Promote()
		}
	}
}

// startPreviews runs the new settings of static sites on the side. An update in place keeps visitors' connections,
// but would show them a missing page before the trial has seen it.
func (c *Change) startPreviews() {
	for _, update := range c.updates {
		if _, isStatic := update.to.impl.(*site.Service); isStatic && !c.trial.Lenient {
			update.to.isPreview = true
			update.to.retired = true
			update.to.onTrial.Store(true)
			c.set.start(update.to)
		}
	}
}

func (c *Change) previews() (all []*unit) {
	for _, update := range c.updates {
		if update.to.isPreview {
			all = append(all, update.to)
		}
	}
	return all
}

func (c *Change) stopPreviews() {
	for _, u := range c.previews() {
		c.set.retire(u)
	}
}

// Standard measures the running services, for the Prove of a Set that succeeds this one.
func (set *Set) Standard(ctx context.Context) trial.Standard {
	t := trial.Trial{Before: asServices(set.current())}
	t.Measure(ctx, t.Before)
	isFailing := func(u *unit) bool { return u.Health() != nil || u.isIdle(set.current()) }
	t.Standard.Failed = t.Standard.Failed || slices.ContainsFunc(set.current(), isFailing)
	return t.Standard
}

// serveTimeout is how long a trial waits for Serve. A site whose routers are down says nothing about its services.
const serveTimeout = 15 * time.Second

// AwaitServing waits up to serveTimeout for a Set that has not begun to serve, and for its services to start. A
// Change before that would have no trial.
func (set *Set) AwaitServing(ctx context.Context) {
	if syncs.IsClosed(set.serving) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, serveTimeout)
	defer cancel()
	select {
	case <-set.serving:
	case <-ctx.Done():
		return
	}

	for _, u := range set.current() {
		_ = u.awaitStart(ctx, u.bridge() == nil) // the Change may be the fix for a service that fails
	}
}

// Prove runs the trial for the services of a Set that has just started. check then shows whether they still pass.
func (set *Set) Prove(ctx context.Context, before trial.Standard, terms Terms) (check func() error, err error) {
	t := set.newTrial(terms)
	t.Standard = before
	t.Probation = set.probation
	t.KeepsHome = false // a Change has judged that; a SAM program may not have returned yet
	select {
	case <-set.serving:
	case <-time.After(serveTimeout):
		return t.Check, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	for _, u := range set.current() {
		if err := u.awaitStart(ctx, u.bridge() == nil); err != nil {
			return nil, fmt.Errorf("service %s: %w", u.Name, err)
		}
		t.After = append(t.After, u)
		t.Candidates = append(t.Candidates, u.withDemands(trial.Candidate{
			Service:        u,
			Name:           u.Name,
			MayBeUnhealthy: u.mayLackApplication,
		}))
	}
	if !t.Lenient && !before.Failed {
		for _, u := range set.current() {
			if err := u.awaitUse(ctx, set.current()); err != nil {
				return nil, err
			}
		}
	}
	return t.Check, t.Run(ctx)
}

// awaitStart waits until a new service runs, and has opened the ports that it is known to have. With awaitsPort it
// waits for one port in any case, for up to portTimeout. A supervisor enforces the timeout of the start itself.
func (u *unit) awaitStart(ctx context.Context, awaitsPort bool) error {
	wanted := len(u.claims())
	if awaitsPort {
		wanted = max(wanted, 1)
	}
	limit := portTimeout
	if u.plugin != nil && (u.inheritsPorts || u.hasData()) { // it may migrate
		limit = u.startLimit()
	}
	for deadline := time.Now().Add(limit); ; {
		isStarting := u.plugin != nil && !u.hasProcess()
		lacksPorts := len(u.set.ports.heldBy(u)) < wanted && time.Now().Before(deadline)
		switch err := u.Exited(); {
		case err != nil, syncs.IsClosed(u.done):
			return err
		case u.isHeld():
			return nil
		case isStarting:
			deadline = time.Now().Add(limit)
		case !lacksPorts:
			return nil
		}
		if !retry.Sleep(ctx, startPollInterval) {
			return context.Cause(ctx)
		}
	}
}

// Exited implements trial.Service, for a service that was started for the trial.
func (u *unit) Exited() error {
	if syncs.IsClosed(u.done) {
		return u.err
	}
	if u.isHeld() {
		return u.awaitedData()
	}
	if err := u.startErr.Load(); err != nil {
		return *err
	}
	if u.plugin == nil {
		return nil
	}
	if reason := u.rolledBack(); reason != "" {
		return errors.New(reason)
	}
	if stats := u.plugin.Stats(); stats.Restarts > u.obsoleteRestarts.Load() {
		return exitError(stats.LastExit)
	}
	return nil
}

// exitError describes the exit of a process on trial. That of one which has not started has its output already.
func exitError(exit plugin.Exit) error {
	output := fmt.Sprintf("%q", exit.Lines)
	if len(exit.Lines) == 0 || strings.Contains(exit.Reason, output) {
		return fmt.Errorf("new process exited: %s", exit.Reason)
	}
	return fmt.Errorf("new process exited: %s; its last output: %s", exit.Reason, output)
}

// Explain implements trial.Explainer.
func (u *unit) Explain(err error) error {
	if process := u.process.Load(); process != nil {
		if explainer, ok := (*process).(trial.Explainer); ok {
			return explainer.Explain(err)
		}
	}
	return err
}

// Ports implements trial.Service.
func (u *unit) Ports() (all []trial.Port) {
	if process := u.process.Load(); process != nil {
		return (*process).Ports()
	}
	for _, c := range u.set.ports.heldBy(u) {
		all = append(all, trial.Port{
			Number:   c.port,
			Protocol: uint8(c.kind),
			HTTP:     c.kind == streams && u.maySpeakHTTP(c.port),
		})
	}
	return all
}

// maySpeakHTTP reports whether a built-in service is asked for a page on a port. One that passes streams on to
// any program is asked only where browsers arrive.
func (u *unit) maySpeakHTTP(port uint16) bool {
	getsBrowsers := port == 0 || port == trial.HomePort
	switch s := u.impl.(type) {
	case *site.Service:
		return true
	case *proxy.Service:
		return getsBrowsers || !ForwardsRaw(s.Target)
	}
	return getsBrowsers && u.bridge() != nil
}

// ForwardsRaw reports whether a proxy's target gets anything but HTTP.
func ForwardsRaw(target string) bool {
	scheme, _, _ := strings.Cut(strings.ToLower(target), ":")
	return slices.Contains([]string{"tcp", "tls", "udp", "unix-stream"}, scheme)
}

// RequestPage implements trial.Service.
func (u *unit) RequestPage(ctx context.Context, port uint16) (int, error) {
	if process := u.process.Load(); process != nil {
		return (*process).RequestPage(ctx, port)
	}
	h := u.set.ports.find(u, port)
	switch {
	case h == nil:
		return 0, healthcheck.ErrClosed
	case u.bridge() != nil:
		return u.requestOfProgram(ctx, h)
	case u.Builtin == "proxy" && u.mayLackApplication():
		return 0, trial.ErrUnknown
	}

	address := i2p.NewAddr(u.set.group.node.Destination(), port)
	return healthcheck.RequestStatus(ctx, address, address.Hash.Base32(), func(stream healthcheck.Stream) {
		h.inTransit.Add(1)
		select {
		case h.conns <- stream:
		case <-ctx.Done():
			h.inTransit.Add(-1)
		}
	})
}

// withDemands adds to a command's candidate that it must serve, even if nothing has before. Its health shows only that
// the server accepts connections, unless the operator has named the page that counts.
func (u *unit) withDemands(c trial.Candidate) trial.Candidate {
	s := u.snapshot()
	if s.Command == nil || u.mayLackApplication() {
		return c
	}

	settings, _ := s.ConfiguredSettings() // the runner has accepted them
	c.MustBeHealthy = true
	c.MustServePages = settings["check-path"] == nil
	return c
}

// mayLackApplication reports whether a service's failure says nothing about a change: a SAM program connects
// when it likes, and the application of a machine that is not chosen may be off.
func (u *unit) mayLackApplication() bool {
	duty := backend.DutyOf(u.set.group.node)
	return u.bridge() != nil || (duty.OneAtATime && !duty.Chosen)
}

var _ trial.Service = (*unit)(nil)
