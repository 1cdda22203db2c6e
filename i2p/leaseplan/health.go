package leaseplan

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// publishGrace is how long the LeaseSet in the netDB may contain no live lease before Check fails.
// Leases that were renewed together keep working for that long while their successors are
// published.
const publishGrace = 45 * time.Second

// ErrPending is returned by Check while the first publications are in progress. Visitors may reach the
// Destination already, since a floodfill has the LeaseSet before a lookup confirms that.
var ErrPending = errors.New("the netDB has not confirmed the current LeaseSet yet")

var (
	errNoLease     = errors.New("no router has an inbound tunnel")
	errLeaseDates  = errors.New("the routers' leases are expired or too far in the future: check the clocks of this machine and the routers")
	errUnsigned    = errors.New("no LeaseSet is signed yet")
	errUnconfirmed = errors.New("the netDB has no LeaseSet with a live tunnel")
)

// Status is a snapshot of a Plan.
type Status struct {
	// Current is the newest LeaseSet, or nil.
	Current *Signed
	// Listed counts the leases of Current by router. Leases and Routers are totals that exclude
	// suspected routers.
	Listed          map[any]int
	Leases, Routers int
	Unpublished     bool
	NetDB
}

// NetDB holds the routers' reports about the netDB. Its times come from Config.Now.
type NetDB struct {
	// Publications counts the LeaseSets that were due to be published.
	Publications uint64
	// Stored is the last LeaseSet that a router has published, or nil.
	Stored   *Signed
	StoredBy any
	StoredAt time.Time
	// By and At are the router and time of the last attempt to publish or look up the LeaseSet.
	By any
	At time.Time
	// Found is when a LeaseSet was last seen in the netDB. Misses counts the failed lookups since
	// then.
	Found  time.Time
	Misses int
	// Err is the error of the last attempt to publish, or nil.
	Err error
}

// Status returns a snapshot.
func (p *Plan) Status() Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Status{
		Current:     p.current,
		Listed:      map[any]int{},
		Leases:      len(p.listed),
		Unpublished: p.config.Unpublished,
		NetDB:       p.netDB,
	}
	for router, r := range p.routers {
		for _, lease := range p.listed {
			if slices.ContainsFunc(r.leases, lease.SameTunnel) {
				s.Listed[router]++
			}
		}
		if p.config.Suspected(router) {
			s.Leases -= s.Listed[router]
		} else if s.Listed[router] > 0 {
			s.Routers++
		}
	}
	return s
}

// Check returns an error if new visitors cannot reach the Destination. It ignores the netDB if the
// Destination is unpublished or retired.
func (p *Plan) Check() error {
	now := p.config.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.draftLocked(now, nil).Leases) == 0 {
		for _, r := range p.routers {
			if r.misdated {
				return errLeaseDates
			}
		}
		return errNoLease
	}
	p.trackFindableLocked(now)
	switch {
	case p.signErr != nil && !p.anyLiveLocked(p.listed, now):
		return fmt.Errorf("cannot sign a LeaseSet: %w", p.signErr)
	case p.current == nil:
		return errUnsigned
	case p.config.Unpublished || p.retired || time.Since(p.findableAt) <= publishGrace:
		return nil
	case p.hasConfirmedSpareLocked(now):
		return nil
	}

	err := errUnconfirmed
	if p.findableAt.IsZero() && p.netDB.Misses == 0 && time.Since(p.firstSignedAt) < publishTimeout {
		err = ErrPending
	}
	if p.netDB.Err != nil {
		return fmt.Errorf("%w: %w", err, p.netDB.Err)
	}
	return err
}

// trackFindableLocked updates p.findableAt. It must be called before the routers' leases or the
// confirmed leases change.
func (p *Plan) trackFindableLocked(now time.Time) {
	if p.anyLiveLocked(p.confirmed, now) {
		p.findableAt = time.Now()
	}
}

// hasConfirmedSpareLocked reports whether the LeaseSet in the netDB lists a spare tunnel that still works. A cold start
// publishes spares first, and their successors up to 30 s later. publishGrace does not apply, since the loss of
// an unlisted tunnel hurries no publication.
func (p *Plan) hasConfirmedSpareLocked(now time.Time) bool {
	for router, r := range p.routers {
		if !p.config.Suspected(router) && hasLive(r.spares, p.confirmed, now) {
			return true
		}
	}
	return false
}

// anyLiveLocked reports whether a router still has one of the leases.
func (p *Plan) anyLiveLocked(leases []i2p.Lease, now time.Time) bool {
	for _, r := range p.routers {
		if hasLive(r.leases, leases, now) {
			return true
		}
	}
	return false
}

// hasLive reports whether one of a router's unexpired tunnels is among the leases.
func hasLive(tunnels, leases []i2p.Lease, now time.Time) bool {
	return slices.ContainsFunc(tunnels, func(t i2p.Lease) bool {
		return t.End.After(now) && slices.ContainsFunc(leases, t.SameTunnel)
	})
}
