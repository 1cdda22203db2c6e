package replication

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/replica"
)

const (
	// followInterval is how often a session acts on new facts.
	followInterval = 100 * time.Millisecond
	// restartDelay is the delay after a failure of the member or of a checkout.
	restartDelay = 2 * time.Second
)

// A session is this machine's part in one group. It has one goroutine, which waits for each step:
//
//	found, or join --> open --> follow --> lead --> check out --> hold
//	                    ^         ^__________\___________\_________/ the lead has passed, or the checkout has failed
//	                    `--- the member has failed
type session struct {
	copyDir
	agent  *Agent
	log    *slog.Logger
	self   string
	ctx    context.Context
	cancel context.CancelCauseFunc

	transferredAt time.Time // by this machine's own decision

	// Agent.mu guards these.
	listener        *memconn.Listener // nil while member is
	member          *replica.Member
	tenure          *tenure // nil unless this machine holds the data
	mustStop        bool    // the lead is about to pass
	isSynced        bool    // see controlpb.GroupReport
	hasTriedToLeave bool
	problem         error
	figures         figures
}

func newSession(a *Agent, g *controlpb.Group) *session {
	s := &session{
		copyDir: copyDir{g.GetNumber(), g.GetId(), plugindata.Of(a.config.Dir, g.GetService())},
		agent:   a,
		log:     a.config.Logger.With("service", g.GetService()),
		self:    a.facts.Self,
	}
	s.ctx, s.cancel = context.WithCancelCause(a.ctx)
	return s
}

func (s *session) mayRunLocked() bool { return s.tenure != nil && !s.mustStop && s.tenure.Err() == nil }

func (s *session) run() {
	for s.ctx.Err() == nil {
		err := s.participate()
		if s.ctx.Err() == nil {
			s.setProblem(err)
			retry.Sleep(s.ctx, restartDelay)
		}
	}

	// A process whose gate has closed must not outlast the group.
	var isHolder bool
	s.agent.update(func() { isHolder = s.tenure != nil })
	if !isHolder && s.store.Keeper() != nil && s.awaitStop(s.agent.ctx) != nil {
		return
	}
	s.store.SetKeeper(nil)
	s.agent.update(func() { s.agent.session = nil })
}

// setProblem records why this machine cannot do its part, or nil.
func (s *session) setProblem(err error) {
	var previous error
	s.agent.update(func() {
		previous = s.problem
		s.problem = err
	})
	if err != nil && (previous == nil || previous.Error() != err.Error()) {
		s.log.Error("cannot replicate the data; retrying", "err", err)
	}
}

// awaitStop waits until no process uses the state directory. None starts before there is a tenure again.
func (s *session) awaitStop(ctx context.Context) error {
	for {
		if err := s.agent.await(ctx, func() bool { return s.agent.hasStopped }); err != nil {
			return err
		}
		if !s.store.HasWriters() {
			return nil
		}
		if !retry.Sleep(ctx, followInterval) {
			return context.Cause(ctx)
		}
	}
}

// participate runs the member until that fails, or the session ends.
func (s *session) participate() error {
	if err := s.prepareFiles(); err != nil {
		return err
	}
	m, err := s.open()
	if err != nil {
		return err
	}
	defer s.close(m)
	s.setProblem(nil)

	ctx, cancel := context.WithCancelCause(s.ctx)
	defer cancel(nil)
	go s.followFloor(ctx, cancel, m)

	for {
		err := s.lead(ctx, m)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil, errors.Is(err, replica.ErrNotLeader):
			continue
		}
		s.setProblem(err)
		s.giveWay(ctx, m, err.Error())
		retry.Sleep(ctx, restartDelay)
	}
}

// prepareFiles founds the group or joins it, unless this machine has done so. Only the chosen machine takes part before the
// group is formed.
func (s *session) prepareFiles() error {
	for {
		f := s.agent.currentFacts()
		_, err := os.Stat(s.path())
		switch {
		case !errors.Is(err, fs.ErrNotExist):
			return err
		case f.Group.GetState() == controlpb.Group_STATE_FORMED:
			return replica.Join(s.config(s.self, s.log))
		case f.Place == fence.Here && !s.agent.hasRefused(s.id):
			return s.found(f)
		case !retry.Sleep(s.ctx, followInterval):
			return context.Cause(s.ctx)
		}
	}
}

func (s *session) open() (*replica.Member, error) {
	listener := memconn.Listen(s.self)
	config := s.config(s.self, s.log)
	config.Listener = listener
	config.Dial = s.agent.config.Dial
	config.Floor = s.agent.currentFacts().Group.GetFloor()

	m, err := replica.Open(config)
	if errors.Is(err, replica.ErrDamaged) || errors.Is(err, replica.ErrForeign) { // the next attempt joins with a new ID
		return nil, errors.Join(err, s.setAside())
	}
	if err != nil {
		return nil, err
	}

	s.agent.update(func() {
		s.listener = listener
		s.member = m
	})
	return m, nil
}

func (s *session) close(m *replica.Member) {
	s.agent.update(func() {
		s.listener = nil
		s.member = nil
	})
	if err := m.Close(); err != nil {
		s.log.Warn("cannot close the replicated data", "err", err)
	}
}

// followFloor passes the cluster's floor to a member, and calls fail when that ends.
func (s *session) followFloor(ctx context.Context, fail context.CancelCauseFunc, m *replica.Member) {
	hasCopy := false
	for retry.Sleep(ctx, followInterval) {
		if err := m.Err(); err != nil {
			fail(err)
			return
		}
		if g := s.agent.currentFacts().Group; g.GetId() == s.id {
			m.RaiseFloor(g.GetFloor())
		}
		if !hasCopy && !m.Status().Cut.Time.IsZero() {
			hasCopy = true
			_ = os.RemoveAll(s.path() + damagedSuffix) // the next start tries again
		}
	}
}

func (s *session) endCheckout() {
	if err := s.store.EndCheckout(); err != nil {
		s.log.Warn("cannot record the plugin's files; the next checkout will discard any change of them", "err", err)
	}
}
