package plugindata

import (
	"context"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/family"
)

// A Keeper commits the changes of a state directory to other machines, for as long as this machine holds that. A process
// stays with the Keeper of its start, since a later one has discarded what this one had not committed.
type Keeper interface {
	// Await returns nil once all earlier writes are committed. After an error, nothing may leave the process.
	Await(ctx context.Context) error
	// Err returns why this machine no longer holds the data, or nil.
	Err() error
	// Suspend commits the data, which no process may be using, and then nothing until Resume.
	Suspend(ctx context.Context) error
	// Revert is called after Restore has replaced the files.
	Revert() error
	// Resume commits the changes as those of the program with a checksum.
	Resume(program string)
	// Program returns that checksum, or "" if it is unknown.
	Program() string
	// Export writes the committed data to a new directory.
	Export(ctx context.Context, dir string) error
}

// Keeper returns nil unless the data is replicated.
func (d *Store) Keeper() Keeper {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.keeper
}

// SetKeeper sets the result of Keeper.
func (d *Store) SetKeeper(k Keeper) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.keeper = k
}

// AddWriters includes some processes in Freeze, until they have exited.
func (d *Store) AddWriters(f family.Family) (exited func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writers = append(d.writers, f)

	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.writers = slices.DeleteFunc(slices.Clone(d.writers), func(other family.Family) bool { return other == f })
	}
}

// HasWriters reports whether any process of the service runs, even an orphan.
func (d *Store) HasWriters() bool {
	d.mu.Lock()
	count := len(d.writers)
	d.mu.Unlock()
	return count > 0 || d.HasOrphans()
}

// Freeze stops the service's processes until thaw is called. Calls must not overlap.
func (d *Store) Freeze(ctx context.Context) (thaw func(), err error) {
	d.mu.Lock()
	writers := d.writers
	d.frozenAt = time.Now()
	d.mu.Unlock()

	resume, err := family.Freeze(ctx, writers...)
	if err != nil {
		d.endFreeze()
		return nil, err
	}
	return func() {
		resume()
		d.endFreeze()
	}, nil
}

func (d *Store) endFreeze() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.frozenFor += time.Since(d.frozenAt)
	d.frozenAt = time.Time{}
}

// FrozenTime returns for how long Freeze has stopped the processes so far.
func (d *Store) FrozenTime() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.frozenAt.IsZero() {
		return d.frozenFor
	}
	return d.frozenFor + time.Since(d.frozenAt)
}
