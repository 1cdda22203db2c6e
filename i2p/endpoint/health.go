package endpoint

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// publishGrace is how long the netDB may lack all current leases before Check fails. Leases that were
// renewed together keep working for that long, while their successors are published.
const publishGrace = 45 * time.Second

var (
	errNoLease     = errors.New("no router has an inbound tunnel")
	errLeaseDates  = errors.New("the routers' leases are expired or too far in the future: check the clocks of this machine and the routers")
	errUnsigned    = errors.New("no LeaseSet is signed yet")
	errUnconfirmed = errors.New("the netDB has no LeaseSet with a live tunnel")
)

// Check returns why new visitors cannot reach the Destination, or nil. For one that is unpublished or
// retired the netDB does not matter.
func (p *Publisher) Check() error {
	if sessions := p.config.Endpoint.sessions.Load(); sessions != nil {
		if err := sessions.CheckStore(); err != nil {
			return fmt.Errorf("cannot write the session store: %w", err)
		}
	}
	now := time.Now()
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
	case p.config.Unpublished || !p.successor.IsZero() || now.Sub(p.findable) <= publishGrace:
		return nil
	case p.status.Err != nil:
		return fmt.Errorf("%w: %w", errUnconfirmed, p.status.Err)
	}
	return errUnconfirmed
}

// trackFindableLocked must be called before the routers' leases or the confirmed ones change.
func (p *Publisher) trackFindableLocked(now time.Time) {
	if p.anyLiveLocked(p.confirmed, now) {
		p.findable = now
	}
}

// anyLiveLocked reports whether a router still has one of the leases.
func (p *Publisher) anyLiveLocked(leases []i2p.Lease, now time.Time) bool {
	for _, r := range p.routers {
		for _, lease := range r.leases {
			if lease.End.After(now) && slices.ContainsFunc(leases, lease.SameTunnel) {
				return true
			}
		}
	}
	return false
}
