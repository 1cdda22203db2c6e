package serviceset

import (
	"context"
	"errors"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// Any machine of a site without data may get its first write. No reply confirms that until the cluster has placed the
// site there, so a machine that comes second has confirmed nothing, and can give way.

// A verdict says whether the services with data may reply.
type verdict int32

const (
	undecided verdict = iota // they wait
	placed                   // this machine has the live copy, or a part of split data
	refused                  // their streams are reset
)

const (
	// placementTimeout is how long a reply waits for the cluster, as long as a new stream waits for a paused plugin.
	placementTimeout      = 30 * time.Second
	placementPollInterval = 10 * time.Millisecond
)

var (
	errPlacedElsewhere = errors.New("another machine has the site's data")
	errNotPlaced       = errors.New("the cluster has not chosen a machine for the site's first data")
)

func (g *dataGuard) setVerdict(v verdict) { g.verdict.Store(int32(v)) }

// verdictFor returns the verdict on a reply that u has just made.
func (g *dataGuard) verdictFor(u *unit) verdict {
	v := verdict(g.verdict.Load())
	if g.informed == nil || v == placed || !u.isManaged() || !u.lookout.HasData(u.inventory) {
		return placed
	}
	return v
}

// awaitPlacement returns nil once u may send what it has just made.
func (u *unit) awaitPlacement(ctx context.Context) error {
	var deadline time.Time
	for {
		switch u.set.guard.verdictFor(u) {
		case placed:
			return nil
		case refused:
			return errPlacedElsewhere
		}

		if deadline.IsZero() {
			deadline = time.Now().Add(placementTimeout)
		}
		if time.Now().After(deadline) || !retry.Sleep(ctx, placementPollInterval) {
			return errNotPlaced
		}
	}
}

// awaitChoice waits until the site is placed here, or ctx is canceled. A linked program's replies do not pass through the
// Set, so it waits for its directory instead.
func (u *unit) awaitChoice(ctx context.Context) {
	for u.set.guard.verdictFor(u) != placed && retry.Sleep(ctx, startPollInterval) {
	}
}
