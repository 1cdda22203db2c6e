package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// auditInterval is how often a member verifies its tree, and a holder compares its whole directory.
const auditInterval = 24 * time.Hour

// A Member is one machine's part of a group. It is safe for concurrent use.
//
// It runs until Close or a failure, such as a write error. After a failure, Close it, and Open it again a little later.
type Member struct {
	config    Config
	files     *files
	transport *transport
	floor     atomic.Uint64

	raft    *raft.Raft
	started chan struct{} // closed once raft is set

	ctx     context.Context // its cause is why the member has ended
	cancel  context.CancelCauseFunc
	tasks   sync.WaitGroup // use the files
	stopped chan struct{}  // closed once the files are

	// leading serializes Lead, SetMembers and Transfer, and guards holder.
	leading syncs.Mutex
	holder  *Holder

	mu   sync.Mutex
	news chan struct{} // see announce
}

// Open starts the member whose files Found or Join has made. It reads all of them first. Its errors include fs.ErrNotExist,
// ErrDamaged, ErrForeign, ErrBehind and cutfile.ErrVersion.
func Open(c Config) (*Member, error) {
	m, err := open(c)
	if err != nil && c.Listener != nil {
		c.Listener.Close()
	}
	return m, err
}

func open(c Config) (*Member, error) {
	if err := c.complete(); err != nil {
		return nil, err
	}
	if c.Listener == nil || c.Dial == nil {
		return nil, fmt.Errorf("member of group %q: set Listener and Dial", c.Group)
	}
	f, err := openFiles(&c, c.Dir)
	if err != nil {
		return nil, err
	}

	m := &Member{config: c, files: f, started: make(chan struct{}), stopped: make(chan struct{}), news: make(chan struct{})}
	m.ctx, m.cancel = context.WithCancelCause(context.Background())
	m.floor.Store(c.Floor)

	go m.run()
	select {
	case <-m.started:
		return m, nil
	case <-m.stopped:
		return nil, m.Err()
	}
}

// run is the member's life. It has its own goroutine, since must may end that.
func (m *Member) run() {
	defer m.stop()
	m.must(m.files.compactIfHalfFree(&m.config))

	var err error
	m.transport, err = newTransport(m)
	m.must(err)
	m.raft, err = raft.NewRaft(m.config.raftConfig(m.files.id), stateMachine{m}, logStore{m}, logStore{m}, &snapshotStore{m: m}, m.transport)
	m.must(err)
	m.must(m.checkFloor())

	m.raft.RegisterObserver(raft.NewObserver(nil, false, func(*raft.Observation) bool {
		m.announce()
		return false
	}))
	m.tasks.Go(m.transport.forwardRequests)
	m.tasks.Go(m.watchLeader)
	m.tasks.Go(m.auditDaily)
	m.tasks.Go(m.collectGarbage)
	close(m.started)
	<-m.ctx.Done()
}

// checkFloor covers the only voter, which would elect itself without asking.
func (m *Member) checkFloor() error {
	voters := votersOf(m.servers())
	isAlone := len(voters) == 1 && voters[0].ID == m.files.id
	if last := m.raft.LastIndex(); isAlone && last < m.config.Floor {
		return fmt.Errorf("%s ends at entry %d, before %d: %w", m.config.Dir, last, m.config.Floor, ErrBehind)
	}
	return nil
}

func (m *Member) auditDaily() {
	for retry.Sleep(m.ctx, auditInterval) {
		m.failIfDamaged(m.files.tree.Verify())
	}
}

func (m *Member) collectGarbage() {
	for m.await(m.ctx, m.files.tree.HasGarbage) == nil {
		m.must(m.files.tree.CollectGarbage())
	}
}

// stop closes the transport first, since Raft waits for its requests.
func (m *Member) stop() {
	defer close(m.stopped)
	if m.transport != nil {
		m.transport.Close()
	}
	if m.raft != nil {
		_ = m.raft.Shutdown().Error() // it is always nil
	}

	m.leading.Lock()
	if m.holder != nil {
		m.holder.Close()
	}
	m.leading.Unlock()

	m.tasks.Wait()
	if err := m.files.close(); err != nil {
		m.config.Logger.Warn("cannot close the replicated data", "err", err)
	}
}

// fail ends the member, and with it the holder.
func (m *Member) fail(err error) { m.cancel(err) }

func (m *Member) failIfDamaged(err error) {
	if errors.Is(err, ErrDamaged) {
		m.fail(err)
	}
}

func (m *Member) checkRoom(size int64) error { return m.config.checkRoom(m.config.Dir, size) }

// Done is closed when the member has failed or is being closed.
func (m *Member) Done() <-chan struct{} { return m.ctx.Done() }

// Err returns why Done is closed, or nil.
func (m *Member) Err() error { return context.Cause(m.ctx) }

// Close stops the member, and waits until its files are closed. It gives up with disk.ErrHung after a while.
func (m *Member) Close() error {
	m.cancel(ErrClosed)

	timer := time.NewTimer(disk.HangTimeout)
	defer timer.Stop()
	select {
	case <-m.stopped:
		return nil
	case <-timer.C:
		return fmt.Errorf("close %s: %w", m.config.Dir, disk.ErrHung)
	}
}

// RaiseFloor updates Config.Floor. It ignores a lower one.
func (m *Member) RaiseFloor(floor uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.floor.Store(max(m.floor.Load(), floor))
}

// Export checks out the last cut that this member has applied, as for a backup. The group continues meanwhile.
func (m *Member) Export(ctx context.Context, dir string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()

	err := m.files.tree.View(func(r *cutfile.Reader) error {
		if r.Head().Cuts == 0 {
			return fmt.Errorf("%s: %w", m.config.Dir, ErrNotCurrent)
		}
		return r.Checkout(ctx, dir)
	})
	m.failIfDamaged(err)
	return err
}

// announce wakes the callers of await, after a change of the tree or of Raft's state.
func (m *Member) announce() {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.news)
	m.news = make(chan struct{})
}

// await waits until isDone, or until ctx or the member ends. It replaces Raft's futures, some of which are never answered
// after a shutdown.
func (m *Member) await(ctx context.Context, isDone func() bool) error {
	for {
		m.mu.Lock()
		news := m.news
		m.mu.Unlock()

		if err := m.Err(); err != nil || isDone() {
			return err
		}
		select {
		case <-news:
		case <-m.ctx.Done():
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// awaitAsLeader is like await, but returns ErrNotLeader once the member no longer leads in a term.
func (m *Member) awaitAsLeader(ctx context.Context, term uint64, isDone func() bool) error {
	err := m.await(ctx, func() bool { return isDone() || !m.isLeaderIn(term) })
	if err == nil && !isDone() {
		return ErrNotLeader
	}
	return err
}

func (m *Member) isLeaderIn(term uint64) bool {
	return m.raft.State() == raft.Leader && m.raft.CurrentTerm() == term
}

func (m *Member) isFollowerIn(term uint64) bool {
	return syncs.IsClosed(m.started) && m.raft.State() == raft.Follower && m.raft.CurrentTerm() == term
}

// servers returns the latest members that Raft knows, which may not be committed yet.
func (m *Member) servers() []raft.Server { return m.raft.GetConfiguration().Configuration().Servers }
