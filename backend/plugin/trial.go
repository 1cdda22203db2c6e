package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/syncs"
)

// An attempt is the replacement of one version by another.
type attempt struct {
	// old is the instance that is replaced, or nil. ports are the ones that it had.
	old   *instance
	ports []portKey
	// ownPorts is the result of old.ownPorts before a new instance has started beside it.
	ownPorts []string
	// alone means that no other instance runs, or can start until the new one has exited.
	alone bool
	// copy, if set, means that the data is restored if the new version is refused, and that this gets no visitor before
	// its verdict. It implies alone.
	copy *plugindata.Plan
	// atStart means that the version has changed while no process ran.
	atStart bool
	// judge is trial.Judge.Judge, or its equivalent.
	judge func(context.Context, trial.Candidate) error
}

// newAttempt prepares the replacement of old, which may be nil.
func (s *Supervisor) newAttempt(ctx context.Context, old *instance) attempt {
	a := attempt{old: old}
	judge := s.judgeFor(ctx, old)
	wasUnhealthy := old == nil || old.Health() != nil
	if old != nil {
		a.ports = s.ports.openedBy(old)
	}
	a.judge = func(ctx context.Context, c trial.Candidate) error {
		c.MayBeUnhealthy = func() bool { return wasUnhealthy || (c.IsNewProcess && old.Health() != nil) }
		return judge(ctx, c)
	}
	return a
}

// judgeFor returns the site's judge, or else one that compares a candidate with old.
func (s *Supervisor) judgeFor(ctx context.Context, old *instance) func(context.Context, trial.Candidate) error {
	if site, ok := s.node.(trial.Judge); ok {
		return site.Judge
	}
	t := s.newTrial()
	t.Standard.Failed = old == nil
	if old != nil {
		t.Before = []trial.Service{old}
		t.Measure(ctx, t.Before)
	}
	return func(ctx context.Context, c trial.Candidate) error {
		if !c.IsNewProcess {
			t.Probation = 0
		}
		return runTrial(ctx, t, c)
	}
}

// startAttempt prepares the first start of a version. It must respond to requests, whatever the last one did.
func (s *Supervisor) startAttempt(copy *plugindata.Plan) attempt {
	return attempt{
		alone:   true,
		atStart: true,
		copy:    copy,
		judge: func(ctx context.Context, c trial.Candidate) error {
			c.MayBeUnhealthy = func() bool { return true }
			return runTrial(ctx, s.newTrial(), c)
		},
	}
}

func (s *Supervisor) newTrial() *trial.Trial {
	return &trial.Trial{Probation: s.cfg.Probation, Patience: s.cfg.Probation}
}

func runTrial(ctx context.Context, t *trial.Trial, c trial.Candidate) error {
	t.After = []trial.Service{c.Service}
	t.Candidates = []trial.Candidate{c}
	return t.Run(ctx)
}

// tryBeside is like try, but drains the old instance afterwards. If the new version is refused, it returns that.
// If the two turn out not to overlap, it calls tryAlone.
func (s *Supervisor) tryBeside(ctx context.Context, next *spec, a attempt) (*instance, error) {
	if a.old != nil {
		a.ownPorts = a.old.ownPorts()
	}
	i, err := s.try(ctx, next, a)
	if errors.Is(err, errNoOverlap) {
		s.log.Info("new process does not start beside the old one", "err", err)
		return s.tryAlone(ctx, next, a)
	}
	if err != nil {
		return a.old, err
	}
	if a.old != nil {
		s.log.Info("plugin replaced; draining the old process", "pid", i.pid(), "old_pid", a.old.pid(), "limit", s.cfg.DrainLimit)
		a.old.drainBeside()
	}
	return i, nil
}

// try starts an instance, and returns it once it has passed its trial.
func (s *Supervisor) try(ctx context.Context, next *spec, a attempt) (*instance, error) {
	i, err := s.launchRelease(ctx, next, a.copy)
	if err != nil {
		return nil, a.blameOwnPorts(ctx, err)
	}

	i.setState(Candidate)
	err = s.awaitPorts(ctx, i, a)
	if err == nil {
		err = s.awaitOwnPorts(ctx, i, a)
	}
	err = a.blameOwnPorts(ctx, err)
	if err == nil {
		err = a.judge(ctx, s.offer(i, a))
	}
	if !trial.ConcernsAnother(err, i) {
		err = i.Explain(err)
	}

	switch {
	case err == nil && a.copy != nil:
		err = s.commit(i)
	case err == nil:
	case a.copy != nil:
		i.killAndWait()
		err = s.undoRelease(err)
	case i.getState() == Candidate:
		i.killAndWait()
	case a.alone:
		i.stop()
	default:
		i.drainBeside()
	}
	if err != nil {
		return nil, err
	}
	return i, nil
}

// offer returns an instance as its judge sees it.
func (s *Supervisor) offer(i *instance, a attempt) trial.Candidate {
	if a.copy != nil {
		s.setPhase("the new version is on trial")
		return trial.Candidate{Service: i, IsNewProcess: true, KeepsWaiting: s.ports.hasWaiting}
	}
	return trial.Candidate{
		Service:      i,
		IsNewProcess: true,
		Promote: func() {
			s.activate(i)
			s.log.Info("plugin on probation", "pid", i.pid(), "duration", s.cfg.Probation)
		},
	}
}

// awaitPorts waits until a new instance has opened the wanted ports. It may migrate its data before the first one, and
// then has portGrace for the others. awaitPorts fails if the instance exits, or should have a port and has none.
func (s *Supervisor) awaitPorts(ctx context.Context, i *instance, a attempt) error {
	var oldExited <-chan struct{}
	if a.old != nil && !a.alone {
		oldExited = a.old.done
	}
	limit := s.timing.portGrace
	if len(a.ports) > 0 || a.copy != nil || s.data().Inventory(plugindata.Scope{}).HasState() {
		limit = i.startLimit() - time.Since(i.startTime)
	}
	timeout := time.NewTimer(limit)
	defer timeout.Stop()

	for !a.isMetBy(s.ports.openedBy(i)) {
		select {
		case <-i.opened:
			timeout.Reset(s.timing.portGrace)
		case <-oldExited:
			return nil
		case <-timeout.C:
			if len(a.ports) > 0 && len(s.ports.openedBy(i)) == 0 {
				return fmt.Errorf("new process opened no port within the start-limit of %v", i.startLimit())
			}
			s.log.Warn("new plugin process has not opened all previous ports; taking over anyway")
			return nil
		case <-i.closing:
			return i.Exited()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// isMetBy reports whether the opened ports suffice. After a restart the old ones are unknown, but a page
// needs one.
func (a attempt) isMetBy(opened []portKey) bool {
	if a.atStart || (a.old == nil && a.copy != nil) {
		return len(opened) > 0
	}
	return !slices.ContainsFunc(a.ports, func(key portKey) bool { return !slices.Contains(opened, key) })
}

// Exited implements trial.Service. A process whose data has gone to another machine can never serve, and counts too.
func (i *instance) Exited() error {
	if !syncs.IsClosed(i.closing) && i.ctx.Err() == nil {
		return i.gate.lost()
	}
	<-i.done
	return fmt.Errorf("new process exited: %w", cmp.Or(i.err, errServiceDone))
}

// errQuoted marks a failure that has the plugin's last output.
var errQuoted = errors.New("its last output")

// Explain implements trial.Explainer.
func (i *instance) Explain(err error) error { return i.quoteOutput(i.mentionConfinement(err)) }

// quoteOutput adds the plugin's last lines to a failure, unless it has them. err may be nil.
func (i *instance) quoteOutput(err error) error {
	lines := i.logs.last()
	if err == nil || len(lines) == 0 || errors.Is(err, errQuoted) {
		return err
	}
	return fmt.Errorf("%w; %w: %q", err, errQuoted, lines)
}

// A servingInstance stands for whichever instance has a Supervisor's visitors.
type servingInstance struct{ *Supervisor }

func (s servingInstance) Ports() []trial.Port {
	if i := s.running(); i != nil {
		return i.Ports()
	}
	return nil
}

func (s servingInstance) RequestPage(ctx context.Context, port uint16) (int, error) {
	if i := s.running(); i != nil {
		return i.RequestPage(ctx, port)
	}
	return 0, errNoProcess
}

func (s servingInstance) Explain(err error) error {
	if i := s.running(); i != nil {
		return i.Explain(err)
	}
	return err
}

// Exited returns nil, since a Supervisor starts another process.
func (s servingInstance) Exited() error { return nil }

var (
	_ trial.Service   = (*instance)(nil)
	_ trial.Service   = servingInstance{}
	_ trial.Explainer = (*instance)(nil)
	_ trial.Explainer = servingInstance{}
)
