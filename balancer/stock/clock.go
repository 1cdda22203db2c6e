package stock

import (
	"context"
	"time"

	"github.com/onelease/onelease/balancer/leasesigning"
	"github.com/onelease/onelease/raftstate/ledger"
)

// noteClockLocked records a frontend's clock reading. The reading lags behind the frontend's real
// clock by the message's transit time.
func (p *Planner) noteClockLocked(f *frontend, clockMs int64, now time.Time) {
	if clockMs == 0 {
		return
	}

	f.clockKnown = true
	f.clockOffset = time.UnixMilli(clockMs).Sub(p.issuer.Steady(now))
	p.reportRoutersLocked()
	p.issuer.CorrectClock()
}

// reportRoutersLocked updates what the issuer knows of the routers. It must follow each change of the set of
// frontends, and of a frontend's roles, attachment or clock.
func (p *Planner) reportRoutersLocked() {
	var routers leasesigning.Routers
	for _, f := range p.frontends {
		if f.attached && f.clockKnown {
			routers.Clocks = append(routers.Clocks, f.clockOffset)
		}
		if f.hasBothRoles() {
			routers.KeepPublishing = true
		}
	}
	p.issuer.SetRouters("stock", routers)
}

// unconfirmedTolerance is how far the clock may differ from the date of an earlier leader's last
// LeaseSet while no frontend has confirmed the clock. A working service issues a LeaseSet every few
// seconds.
const unconfirmedTolerance = 30 * time.Second

// canDateLocked reports whether the clock can be trusted to date LeaseSets.
func (p *Planner) canDateLocked(now time.Time, issued ledger.Destination) bool {
	if p.countLocked(func(f *frontend) bool { return f.attached }) > 0 {
		return true
	}
	return p.issuer.Date(now).Sub(time.Unix(int64(issued.LastPublished), 0)).Abs() < unconfirmedTolerance
}

// rewind resets the last committed LeaseSet date if it lies far in the future. It does so only
// after a frontend has confirmed the clock.
func (p *Planner) rewind(ctx context.Context, now time.Time) error {
	p.mu.Lock()
	confirmed := p.countLocked(func(f *frontend) bool { return f.attached && f.clockKnown }) > 0
	burst := time.Duration(2*len(p.frontends)) * time.Second // the first LeaseSets ignore ledger.MaxAhead
	p.mu.Unlock()
	if !confirmed {
		return nil
	}

	rewound, err := p.issuer.Rewind(ctx, now, burst)
	if !rewound {
		return err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.renewAllLocked()
	return nil
}
