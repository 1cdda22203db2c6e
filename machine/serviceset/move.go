package serviceset

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
)

// A move carries a site's data to another machine. Its session on each of the two lasts until the leader no longer
// reports the move, and the guard then acts on the leader's choice. Package datamove's DESIGN.md has the whole sequence.

// A Dialer connects to ReceiveMove of the same site on another machine.
type Dialer func(ctx context.Context, machine string) (net.Conn, error)

// SetDialer lets the Set send its data. It must be called before Serve.
func (set *Set) SetDialer(dial Dialer) { set.mover.dial = dial }

// A mover holds a Set's part in moves.
type mover struct {
	dial      Dialer     // nil unless the process is a machine of a cluster
	setPaused func(bool) // see GuardData
	// isRestarting means that a move stops or starts the plugins, which is no failure.
	isRestarting atomic.Bool
	resumingAt   time.Time // when the plugins were restarted after a move; only Follow uses it

	mu      sync.Mutex
	ordered fence.Move // as the leader has last reported
	session *moveSession
	report  fence.MoveReport
}

// A moveSession is the work for one move.
type moveSession struct {
	id     uint64
	cancel context.CancelCauseFunc
	done   chan struct{}
}

var errMoveEnded = errors.New("the leader has ended the move")

// followMove starts and ends sessions, and reports whether one is running.
func (set *Set) followMove(live fence.LiveCopy) (isMoving bool) {
	m := &set.mover
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ordered = live.Move

	if s := m.session; s != nil {
		if s.id != live.Move.ID {
			s.cancel(errMoveEnded)
		}
		if !syncs.IsClosed(s.done) {
			return true
		}
		m.session = nil
		return false // the guard first acts on the result
	}

	mustSend := live.Move.To != "" && live.Move.ID != m.report.ID && !m.isRestarting.Load()
	if !mustSend {
		return false
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	s := &moveSession{id: live.Move.ID, cancel: cancel, done: make(chan struct{})}
	m.session = s
	m.report = fence.MoveReport{ID: s.id}
	go func() {
		defer close(s.done)
		defer cancel(nil)
		set.sendData(ctx, live.Move)
	}()
	return true
}

// resumeTimeout is how long visitors wait after a move that has failed, until they are refused.
const resumeTimeout = 30 * time.Second

// resumeAfterMove ends the pause of a move once the plugins serve again, or are held.
func (set *Set) resumeAfterMove() {
	m := &set.mover
	if !m.isRestarting.Load() {
		return
	}
	if m.resumingAt.IsZero() {
		m.resumingAt = time.Now()
	}
	isStarting := func(u *unit) bool { return !u.isHeld() && u.isStarting() }
	if slices.ContainsFunc(set.managed(), isStarting) && time.Since(m.resumingAt) < resumeTimeout {
		return
	}

	m.resumingAt = time.Time{}
	m.isRestarting.Store(false)
	m.setPaused(false)
}

// awaitEndOfMove waits until the guard has acted on the result of a move. Until then the plugins are stopped on the
// machine that keeps the data, where a Change would skip their trial, and run on the one that does not.
func (set *Set) awaitEndOfMove() {
	for set.mover.isRestarting.Load() && retry.Sleep(set.group.ctx, startPollInterval) {
	}
}

func (m *mover) lastReport() fence.MoveReport {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.report
}

func (m *mover) update(change func(*fence.MoveReport)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.report)
}

// lockForMove keeps changes and backups away from the data. The context that it returns is also canceled when the
// services stop.
func (set *Set) lockForMove(ctx context.Context) (_ context.Context, unlock func(), err error) {
	if !syncs.IsClosed(set.serving) {
		return nil, nil, errStarting
	}
	if !set.backupMu.TryLock() {
		return nil, nil, errors.New("a backup is in progress: try again when it has finished")
	}
	if !set.changeMu.TryLock() {
		set.backupMu.Unlock()
		return nil, nil, ErrChanging
	}

	ctx, cancel := context.WithCancelCause(ctx)
	unwatch := context.AfterFunc(set.group.ctx, func() { cancel(errStopping) })
	return ctx, func() {
		unwatch()
		cancel(nil)
		set.changeMu.Unlock()
		set.backupMu.Unlock()
	}, nil
}
