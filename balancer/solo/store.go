package solo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

// A Store keeps the state in one directory, or in memory. It is safe for concurrent use.
type Store struct {
	dir         string // empty for a Store in memory
	term        uint64
	lock        *dirlock.Held // nil without dir
	state       atomic.Pointer[ledger.State]
	leaderCh    chan bool
	neverClosed chan struct{} // for LeaderChanged, since there is no other leader

	commitMu sync.Mutex // held from reading the state to replacing it
	mu       sync.Mutex
	closed   bool
	inFlight sync.WaitGroup // no Add once closed is set
}

// Open opens or creates the state in dir, and begins a new term. The errors are ledger.ErrLocked,
// ErrCorrupt, also for a state that was lost, ErrVersion, ErrInvalid for a directory that raft uses, and
// those of the file system.
func Open(dir string) (*Store, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the balancer's state directory: %w", err)
	}
	if err := refuseRaft(dir); err != nil {
		return nil, err
	}
	lock, err := dirlock.Lock(dir)
	if err != nil {
		return nil, err
	}
	s := newStore(dir)
	s.lock = lock
	if err := s.load(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return s, nil
}

func newStore(dir string) *Store {
	s := &Store{dir: dir, leaderCh: make(chan bool, 1), neverClosed: make(chan struct{})}
	s.leaderCh <- true
	return s
}

// load reads the state, and writes the new term to the disk before anything is committed in it.
func (s *Store) load() error {
	removeTemporary(s.dir)
	term, state, err := read(s.dir)
	if errors.Is(err, ledger.ErrCorrupt) { // deleting the file must not be enough, even if an earlier release wrote it
		return errors.Join(err, statemark.Set(s.dir))
	}
	if err != nil {
		return err
	}
	s.term = term + 1
	s.state.Store(state)
	if err := write(s.dir, s.term, state); err != nil {
		return err
	}
	return statemark.Set(s.dir)
}

// Apply commits cmd and returns when it is on disk. The errors are those of ledger.State.Apply,
// ErrClosed, and ErrUncertain if the disk fails or ctx is canceled during the commit. If ctx is
// already canceled, Apply returns just its cause.
func (s *Store) Apply(ctx context.Context, cmd *statepb.Command) (ledger.Result, error) {
	if ctx.Err() != nil {
		return ledger.Result{}, context.Cause(ctx)
	}
	if err := s.enter(); err != nil {
		return ledger.Result{}, err
	}
	if s.dir == "" {
		defer s.inFlight.Done()
		return s.commit(cmd)
	}
	type outcome struct {
		result ledger.Result
		err    error
	}
	done := make(chan outcome, 1)
	go func() { // a write to a hung disk cannot be canceled
		defer s.inFlight.Done()
		result, err := s.commit(cmd)
		done <- outcome{result, err}
	}()
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		return ledger.Result{}, fmt.Errorf("commit command: %w: %w", ledger.ErrUncertain, context.Cause(ctx))
	}
}

// commit replaces the state with the result of cmd. If the write fails, the disk may hold either
// state, and the Store continues with the old state. No sequence number is issued twice, since no
// caller has seen the new state.
func (s *Store) commit(cmd *statepb.Command) (ledger.Result, error) {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	next, result, err := s.State().Apply(s.term, cmd)
	if err != nil {
		return ledger.Result{}, err
	}
	if s.dir != "" {
		if err := write(s.dir, s.term, next); err != nil {
			return ledger.Result{}, fmt.Errorf("commit command: %w: %w", ledger.ErrUncertain, err)
		}
	}
	s.state.Store(next)
	return result, nil
}

// State returns the committed state. It must not be modified.
func (s *Store) State() *ledger.State { return s.state.Load() }

// Barrier returns immediately. The only error is ErrClosed.
func (s *Store) Barrier(context.Context) error {
	if err := s.enter(); err != nil {
		return err
	}
	s.inFlight.Done()
	return nil
}

// EnsureGeneration begins the first generation, if none has begun. The errors are
// those of Apply.
func (s *Store) EnsureGeneration(ctx context.Context, now time.Time) error {
	if s.State().Generation != 0 {
		return nil
	}
	_, err := s.Apply(ctx, ledger.SetGeneration(uint64(now.UnixMilli())))
	if errors.Is(err, ledger.ErrStale) {
		return nil // another caller was faster
	}
	return err
}

// Leader reports this Store as the leader until it is closed.
func (s *Store) Leader() ledger.Leader {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return ledger.Leader{}
	}
	return ledger.Leader{ID: "local", Self: true}
}

// LeaderCh returns a channel that delivers true once, since this Store always leads.
func (s *Store) LeaderCh() <-chan bool { return s.leaderCh }

// LeaderChanged returns a channel that is never closed, since there is no other leader.
func (s *Store) LeaderChanged() <-chan struct{} { return s.neverClosed }

// Close waits for commands in progress and releases the directory. Further calls do nothing.
func (s *Store) Close() error {
	s.mu.Lock()
	wasClosed := s.closed
	s.closed = true
	s.mu.Unlock()
	if wasClosed {
		return nil
	}
	s.inFlight.Wait()
	if s.lock == nil {
		return nil
	}
	return s.lock.Close()
}

// enter registers a command in progress, unless the Store is closed.
func (s *Store) enter() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return ledger.ErrClosed
	}
	s.inFlight.Add(1)
	return nil
}

var _ balancer.Store = (*Store)(nil)

// Memory returns a Store for one Destination that writes nothing. published is the date of the
// Destination's last LeaseSet, in Unix time, or 0 if there is none; the first new one is dated
// later. epoch is the first key epoch. If it is higher than in the previous run, visitors do not
// try to continue sessions that were lost.
func Memory(destination i2p.Hash, published uint32, epoch uint64) *Store {
	s := newStore("")
	s.term = 1
	state := ledger.New()
	state.Destinations[destination] = ledger.Destination{LastPublished: published, Epoch: epoch}
	s.state.Store(state)
	return s
}
