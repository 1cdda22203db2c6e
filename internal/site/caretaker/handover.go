package caretaker

import (
	"context"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/release"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/ownrouter/owner"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A leader of release 0.11 gives a returning router its lanes back, with the old tunnels that it still has. That would
// shorten the LeaseSet. It does not do so for a drained router, and it decides only once for each.

// inheritTime is how long after a router's return a leader may take to decide on its tunnels.
const inheritTime = 15 * time.Second

// ProtectLeases keeps such a leader from replacing the leases of the last Run. Call it before the owner attaches to a
// leader, and then run the result, which returns when it is done or ctx is canceled.
func (c *Caretaker) ProtectLeases(own *owner.Owner) (finish func(ctx context.Context)) {
	c.mu.Lock()
	oldTunnelsEnd := c.since.Add(i2p.MaxLeaseSetLife)
	c.mu.Unlock()

	returnedAt := map[string]time.Time{} // by drained router; zero while it is away
	if time.Now().Before(oldTunnelsEnd) && c.hasOtherRelease() {
		local := c.config.Routers()
		for _, r := range own.Routes() {
			if local[r.Name] == nil && !r.Drained {
				own.Drain(r.Name, true)
				returnedAt[r.Name] = time.Time{}
			}
		}
	}

	return func(ctx context.Context) {
		for len(returnedAt) > 0 && time.Now().Before(oldTunnelsEnd) && retry.Sleep(ctx, time.Second) {
			undrainReturned(own, returnedAt)
		}
		for name := range returnedAt {
			own.Drain(name, false)
		}
	}
}

// hasOtherRelease reports whether any balancer runs another release than this machine.
func (c *Caretaker) hasOtherRelease() bool {
	for _, n := range c.config.State().Nodes {
		if n.Role == ledger.RoleBalancer && !strings.HasPrefix(n.Version, release.Number) {
			return true
		}
	}
	return false
}

// undrainReturned ends the drain of each router that has been back for inheritTime.
func undrainReturned(own *owner.Owner, returnedAt map[string]time.Time) {
	for _, r := range own.Routes() {
		switch at, isDrained := returnedAt[r.Name]; {
		case !isDrained || r.Err != nil:
		case at.IsZero():
			returnedAt[r.Name] = time.Now()
		case time.Since(at) >= inheritTime:
			own.Drain(r.Name, false)
			delete(returnedAt, r.Name)
		}
	}
}
