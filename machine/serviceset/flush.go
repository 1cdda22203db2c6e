package serviceset

import (
	"context"
	"fmt"
)

// A plugin without files may have data in its memory, which it saves only at its stop. A backup and a move therefore
// restart it before they look, until a stop has shown that it saves nothing.

// maySave reports whether u runs without data, and may have some after its stop.
func (u *unit) maySave() bool {
	return u.plugin != nil && u.isManaged() && !u.isHeld() && u.hasProcess() && u.inventory().MaySave() && !u.hasData()
}

// Flush restarts the plugins that may have data only in their memory. It returns once the cluster has placed what they
// have saved.
func (set *Set) Flush(ctx context.Context) error {
	for _, u := range set.managed() {
		if err := u.flush(ctx); err != nil {
			return fmt.Errorf("service %s may save data at its stop, and cannot be restarted: %w", u.Name, err)
		}
	}
	return nil
}

func (u *unit) flush(ctx context.Context) error {
	if !u.maySave() {
		return nil
	}

	locked, unlock, err := u.set.lockForMove(ctx)
	if err != nil {
		return err
	}
	err = (*u.process.Load()).(backupTaker).Flush(locked)
	unlock()
	if err != nil && !u.isHeld() { // its save may have made another machine's data the site's
		return err
	}

	_ = u.awaitPlacement(ctx) // the caller asks where the data is
	return nil
}
