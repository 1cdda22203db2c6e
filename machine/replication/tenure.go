package replication

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/replica"
)

// replyStep hides the machines' number and distance: a reply that has waited for a commit leaves at a multiple of it.
const replyStep = 250 * time.Millisecond

// A tenure is this machine's time as the holder, from one checkout on. It is the plugin's plugindata.Keeper.
type tenure struct {
	member *replica.Member
	holder *replica.Holder
	store  *plugindata.Store
	dir    string // the state directory, without links
	began  time.Time

	program     atomic.Pointer[string]
	isSuspended atomic.Bool
	// isDissolved means that the state directory has become the live copy, so that nothing waits any more.
	isDissolved atomic.Bool
}

// Err implements plugindata.Keeper.
func (t *tenure) Err() error {
	if t.isDissolved.Load() {
		return nil
	}
	return t.holder.Err()
}

// Await implements plugindata.Keeper.
func (t *tenure) Await(ctx context.Context) error {
	if t.isDissolved.Load() {
		return nil
	}

	arrived := time.Now()
	hasWaited, err := t.holder.Sync(ctx)
	switch {
	case err != nil && !t.isDissolved.Load():
		return err
	case hasWaited && !retry.Sleep(ctx, replyStep-time.Since(arrived)%replyStep):
		return context.Cause(ctx)
	}
	return nil
}

// Suspend implements plugindata.Keeper.
func (t *tenure) Suspend(ctx context.Context) error {
	t.Resume(t.Program())
	if _, err := t.holder.Sync(ctx); err != nil && !t.isDissolved.Load() {
		return err
	}
	t.isSuspended.Store(true)
	t.holder.Suspend()
	return nil
}

// Revert implements plugindata.Keeper. The files equal the last commit, but may be in another directory than the watched one.
func (t *tenure) Revert() error {
	if t.isDissolved.Load() {
		return nil
	}
	t.isSuspended.Store(true)
	return t.holder.Checkout(t.dir, t.store.Freeze)
}

// Resume implements plugindata.Keeper.
func (t *tenure) Resume(program string) {
	t.program.Store(&program)
	t.isSuspended.Store(false)
	t.holder.Resume(program)
}

// Program implements plugindata.Keeper.
func (t *tenure) Program() string { return *t.program.Load() }

// Export implements plugindata.Keeper.
func (t *tenure) Export(ctx context.Context, dir string) error {
	if _, err := t.holder.Sync(ctx); err != nil {
		return err
	}
	return t.member.Export(ctx, dir)
}

// commitLast commits what the plugin has saved at its stop, unless that was a release on trial.
func (t *tenure) commitLast(ctx context.Context, log *slog.Logger) {
	if t.isSuspended.Load() || t.isDissolved.Load() {
		return
	}
	if _, err := t.holder.Sync(ctx); err != nil {
		log.Warn("cannot replicate what the plugin has saved at its stop", "err", err)
	}
}

var _ plugindata.Keeper = (*tenure)(nil)
