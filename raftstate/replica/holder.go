package replica

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/raftstate/replica/changes"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// A Freeze stops all processes that write to the directory, as family.Freeze does.
type Freeze func(ctx context.Context) (thaw func(), err error)

// A Holder is the only writer of a group, for one epoch. It is safe for concurrent use.
//
//	Lead -> leading --Checkout--> suspended <--Resume, Suspend--> cutting
//
// It ends in any state: by Close, Transfer or the next Lead, when its member fails or loses the lead, when the directory
// vanishes, or when a folder cannot be watched. The caller must then stop the program, and discard its unsent output.
type Holder struct {
	m           *Member
	term, epoch uint64

	ctx     context.Context // its cause is why the holder has ended
	cancel  context.CancelCauseFunc
	tasks   sync.WaitGroup
	wake    chan struct{}
	tracker atomic.Pointer[changes.Tracker] // nil before Checkout
	// stopCutter ends the goroutine of the last Checkout, which alone uses it.
	stopCutter func()

	mu        sync.Mutex
	isCutting bool
	label     string
	running   *round // nil between rounds
	next      *round // has not begun; nil if nobody waits
	stats     Stats
}

// A round is a cut and its commit.
type round struct {
	done chan struct{}
	err  error // set before done is closed
}

// Lead waits until this member leads, and commits a new epoch. That discards an unfinished cut, and shuts out all earlier
// holders. The tree then has every cut that was ever confirmed.
func (m *Member) Lead(ctx context.Context) (*Holder, error) {
	for {
		if err := m.await(ctx, func() bool { return m.raft.State() == raft.Leader }); err != nil {
			return nil, err
		}

		h, err := m.beginEpoch(ctx)
		isTransient := errors.Is(err, ErrNotLeader) || errors.Is(err, context.DeadlineExceeded)
		if !isTransient || ctx.Err() != nil {
			return h, err
		}
	}
}

func (m *Member) beginEpoch(ctx context.Context) (*Holder, error) {
	m.leading.Lock()
	defer m.leading.Unlock()

	if m.holder != nil {
		m.holder.Close()
		m.holder = nil
	}
	if err := m.checkRoom(0); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, changeTimeout) // Raft drops entries during a transfer
	defer cancel()
	h := &Holder{m: m, term: m.raft.CurrentTerm(), epoch: rand.Uint64(), wake: make(chan struct{}, 1), stopCutter: func() {}}
	m.raft.Apply(cutfile.BeginEpoch(h.epoch), changeTimeout)
	if err := m.awaitAsLeader(ctx, h.term, func() bool { return m.files.tree.Head().Epoch == h.epoch }); err != nil {
		return nil, err
	}
	if !m.isLeaderIn(h.term) {
		return nil, ErrNotLeader
	}

	h.ctx, h.cancel = context.WithCancelCause(m.ctx)
	h.tasks.Go(func() { h.end(m.awaitAsLeader(h.ctx, h.term, func() bool { return false })) })
	m.holder = h
	return h, nil
}

// Term returns the Raft term in which the holder leads. A later holder on another machine has a higher one.
func (h *Holder) Term() uint64 { return h.term }

// Checkout makes dir equal to the last cut, and begins to watch it. All processes that have used dir must have exited.
// It leaves the holder suspended, and an error ends it.
func (h *Holder) Checkout(dir string, freeze Freeze) error {
	if !h.beginTask() {
		return h.Err()
	}
	defer h.tasks.Done()

	if err := h.checkout(dir, freeze); err != nil {
		h.end(err)
		return h.Err()
	}
	return nil
}

func (h *Holder) checkout(dir string, freeze Freeze) error {
	h.Suspend()
	h.stopCutter()
	if err := h.m.Export(h.ctx, dir); err != nil {
		return err
	}
	tracker, err := changes.WatchCheckout(dir, h.m.files.tree)
	if err != nil {
		return err
	}

	h.tracker.Store(tracker)

	stop, stopped := make(chan struct{}), make(chan struct{})
	h.stopCutter = sync.OnceFunc(func() {
		close(stop)
		<-stopped
	})
	h.tasks.Go(func() {
		defer close(stopped)
		(&cutter{Holder: h, tracker: tracker, freeze: freeze}).run(stop)
	})
	return nil
}

// beginTask adds to h.tasks, unless the holder has ended.
func (h *Holder) beginTask() bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.Err() != nil {
		return false
	}
	h.tasks.Add(1)
	return true
}

// Resume allows cuts, and gives them a label, such as the checksum of the program. A new label is itself a change.
// Without Sync, changes are cut about each second.
func (h *Holder) Resume(label string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.isCutting = true
	h.label = label
	syncs.Signal(h.wake)
}

// Suspend prevents cuts until Resume, and waits for a running one. If the holder is lost meanwhile, so are the changes.
// A Sync that has any to commit waits.
func (h *Holder) Suspend() {
	h.mu.Lock()
	h.isCutting = false
	running := h.running
	h.mu.Unlock()

	if running != nil {
		<-running.done
	}
}

// Sync returns nil once the group has committed all that was written to the directory before the call. hasWaited reports
// whether a cut was committed meanwhile. Concurrent calls share a cut. Without changes it costs a few system calls, and does not ask
// the others whether this member still leads.
//
// After an error, nothing may be confirmed. Unless the holder has ended, a later call tries again.
func (h *Holder) Sync(ctx context.Context) (hasWaited bool, err error) {
	tracker := h.tracker.Load()
	if tracker == nil {
		return false, errors.New("the data has not been checked out")
	}

	cutsBefore := h.m.files.tree.Head().Cuts
	r := h.roundFor(tracker.Changed())
	if r == nil {
		return false, h.Err()
	}
	select {
	case <-r.done:
		return h.m.files.tree.Head().Cuts != cutsBefore, r.err
	case <-h.ctx.Done():
		return false, h.Err()
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// roundFor returns the round that a Sync must wait for, if any. Even without changes, a running round may have taken some.
func (h *Holder) roundFor(hasChanged bool) *round {
	h.mu.Lock()
	defer h.mu.Unlock()

	if !hasChanged && !h.hasNewLabelLocked() {
		return h.running
	}
	if h.next == nil {
		h.next = &round{done: make(chan struct{})}
	}
	syncs.Signal(h.wake)
	return h.next
}

func (h *Holder) hasNewLabelLocked() bool {
	return h.isCutting && h.label != h.m.files.tree.Head().Label
}

// Stats returns the holder's figures so far.
func (h *Holder) Stats() Stats {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.stats
}

// Done is closed when the holder has ended.
func (h *Holder) Done() <-chan struct{} { return h.ctx.Done() }

// Err returns why Done is closed, or nil.
func (h *Holder) Err() error { return context.Cause(h.ctx) }

func (h *Holder) end(err error) {
	h.m.failIfDamaged(err)

	h.mu.Lock()
	defer h.mu.Unlock()
	h.cancel(err)
}

// Close ends the holder without a further cut, and waits until nothing is frozen. The member keeps the lead.
func (h *Holder) Close() {
	h.end(ErrClosed)
	h.tasks.Wait()
}
