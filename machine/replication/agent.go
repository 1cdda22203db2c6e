package replication

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/retry"
)

// Config describes an Agent.
type Config struct {
	// Dir is the site's directory.
	Dir string
	// Dial connects to Accept of the same site on another machine.
	Dial   func(ctx context.Context, machine string) (net.Conn, error)
	Logger *slog.Logger
}

// Facts are what an Agent acts on.
type Facts struct {
	fence.LiveCopy
	// Wanted is the service that has replicate-data, or "". Obstacle is why its data cannot be replicated, or nil.
	Wanted   string
	Obstacle error
	// OwnServices are this machine's services that can have data.
	OwnServices []string
	// HasStopped means that the plugins are held, and have exited. It must have been measured after the caller has acted on
	// the previous Verdict.
	HasStopped bool
	// IsStarting means that the plugins have been released, and do not serve yet.
	IsStarting bool
	// StartErr is why the plugin keeps failing since it was released, or nil.
	StartErr error
	// ShowsLiveCopy means that the state directory is the one for which this machine was chosen.
	ShowsLiveCopy bool
}

// A Verdict says whether a site's plugins may run.
type Verdict int

// The verdicts.
const (
	Unreplicated Verdict = iota // no group has a say
	Stop
	Run
)

// An Agent is one machine's part in the replication of a site's data. It is safe for concurrent use.
type Agent struct {
	config Config
	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu    sync.Mutex
	facts Facts
	// hasStopped means that no plugin runs, or will before the next verdict Run.
	hasStopped bool
	session    *session // nil unless a group is active
	isLeaving  bool
	isRetiring bool
	retireAt   time.Time // after a failure
	refusal    refusal
	move       fence.MoveReport
}

// New returns an Agent that does nothing until Follow finds a group. The caller must Close it.
func New(c Config) *Agent {
	a := &Agent{config: c}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	return a
}

// HasCopy reports whether this machine has the files of any group.
func (a *Agent) HasCopy() bool { return len(findCopies(a.config.Dir)) > 0 }

var (
	errDissolved = errors.New("the group has been dissolved")
	errReplaced  = errors.New("another group has taken its place")
)

// Follow acts on the facts without waiting. The caller must then act on the verdict, unless the Place is fence.Unknown.
func (a *Agent) Follow(f Facts) (Verdict, *controlpb.GroupReport) {
	copies := findCopies(a.config.Dir)

	a.mu.Lock()
	defer a.mu.Unlock()
	if f.Place == fence.Unknown {
		return Stop, a.reportLocked(f, copies)
	}

	a.facts = f
	a.followGroupLocked(f.Group)
	a.retireLocked()
	verdict := a.verdictLocked(copies)
	a.hasStopped = f.HasStopped && verdict == Stop
	return verdict, a.reportLocked(f, copies)
}

// followGroupLocked ends the session of a group that is no longer active, and begins that of the next.
func (a *Agent) followGroupLocked(g *controlpb.Group) {
	hasMembers := g.GetState() == controlpb.Group_STATE_FOUNDING || g.GetState() == controlpb.Group_STATE_FORMED
	switch s := a.session; {
	case s != nil && s.id != g.GetId():
		s.cancel(errReplaced)
	case s != nil && !hasMembers:
		s.cancel(errDissolved)
	case s == nil && hasMembers && !a.isRetiring && a.ctx.Err() == nil:
		a.session = newSession(a, g)
		a.tasks.Go(a.session.run)
	}
}

func (a *Agent) verdictLocked(copies []copyDir) Verdict {
	f := a.facts
	switch s := a.session; {
	case s != nil && s.mayRunLocked() && f.Place == fence.Here && f.Group.GetState() != controlpb.Group_STATE_FOUNDING:
		return Run
	case s != nil, f.Group.GetState() != controlpb.Group_STATE_DISSOLVED:
		return Stop
	case len(copies) > 0 && copies[len(copies)-1].isUnknownTo(f.Group):
		return Stop
	}
	return Unreplicated
}

func (a *Agent) currentFacts() Facts {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.facts
}

func (a *Agent) currentSession() *session {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.session
}

func (a *Agent) update(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
}

// pollInterval is how often a step that visitors wait for checks its condition.
const pollInterval = 20 * time.Millisecond

// await waits until isDone, which is called with a.mu held. It fails once ctx is canceled.
func (a *Agent) await(ctx context.Context, isDone func() bool) error {
	for {
		var done bool
		a.update(func() { done = isDone() })
		if done {
			return nil
		}
		if !retry.Sleep(ctx, pollInterval) {
			return context.Cause(ctx)
		}
	}
}

// Accept takes the connection of another machine's Config.Dial.
func (a *Agent) Accept(conn net.Conn) {
	var s *session
	var hand func(context.Context, net.Conn) error
	a.update(func() {
		s = a.session
		if s != nil && s.listener != nil {
			hand = s.listener.Hand
		}
	})
	if hand == nil || hand(s.ctx, conn) != nil {
		conn.Close()
	}
}

// SetRestored records that a restore has replaced a service's files, so that a forced choice of this machine serves those.
func (a *Agent) SetRestored(service string) error {
	g := a.currentFacts().Group
	if g.GetState() == controlpb.Group_STATE_DISSOLVED {
		return nil
	}
	return plugindata.Of(a.config.Dir, service).SetRestored(nameOfNumber(g.GetNumber()))
}

// IsRestored reports whether SetRestored has been called for the present group.
func (a *Agent) IsRestored(service string) bool {
	return plugindata.Of(a.config.Dir, service).IsRestored(nameOfNumber(a.currentFacts().Group.GetNumber()))
}

// LastWrite returns the time of this machine's copy, or the zero value if that is not open.
func (a *Agent) LastWrite() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.session == nil || a.session.member == nil {
		return time.Time{}
	}
	return a.session.member.Status().Cut.Time
}

// choiceTimeout is how long a machine that leaves waits for the choice of its successor. It must confirm the end of its permit.
const choiceTimeout = 5 * time.Second

// Leave passes the lead to another voter before a planned stop, if there is one. It returns once that is chosen.
func (a *Agent) Leave(ctx context.Context) {
	var s *session
	a.update(func() {
		a.isLeaving = true
		s = a.session
	})
	if s == nil {
		return
	}
	var t *tenure
	a.update(func() { t = s.tenure })
	if t == nil || s.successor(t.member) == "" {
		return
	}

	hasEnded := func() bool { return s.tenure != t || s.hasTriedToLeave }
	if a.await(ctx, hasEnded) != nil || t.member.Status().Leader == a.currentFacts().Self {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, choiceTimeout)
	defer cancel()
	_ = a.await(ctx, func() bool { return a.facts.Place != fence.Here }) // the permit also ends by itself
}

// lastCommitTimeout is how long Close waits for a majority.
const lastCommitTimeout = 5 * time.Second

// Close commits what the plugin has saved at its stop, and closes the member. The plugins must have exited.
func (a *Agent) Close() {
	var t *tenure
	s := a.currentSession()
	if s != nil {
		a.update(func() { t = s.tenure })
	}
	if t != nil {
		ctx, cancel := context.WithTimeout(a.ctx, lastCommitTimeout)
		defer cancel()
		t.commitLast(ctx, a.config.Logger)
	}

	a.update(a.cancel) // no task begins afterwards
	a.tasks.Wait()
	if s != nil && !s.store.HasWriters() {
		s.endCheckout()
	}
}
