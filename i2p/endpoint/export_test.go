package endpoint

import (
	"errors"

	"github.com/onelease/onelease/i2p/leaseplan"
)

// With these methods a Publisher stands in for a balancer, so that tests can run an Endpoint and a leaseplan.Plan without one.

// Publish starts publishing, if the Publisher was created Unpublished.
func (p *Publisher) Publish() { p.plan.Publish() }

// Check returns an error if new visitors cannot reach the Destination.
func (p *Publisher) Check() error { return p.plan.Check() }

// Retire stops publishing.
func (p *Publisher) Retire() { p.plan.Retire() }

// Doubt calls l.Suspect with a detour LeaseSet that this Publisher signs.
func (p *Publisher) Doubt(l *Link, on bool) error { return l.Suspect(on, p.plan.Detour) }

// Forget removes a lost router's tunnels from the LeaseSet immediately, before Link.Close notifies
// peers. If a new LeaseSet cannot be signed yet, peers are notified as soon as one is.
func (p *Publisher) Forget(router any) error {
	p.plan.Report(router, nil, nil)
	err := p.plan.Renew()
	if err != nil {
		p.config.Endpoint.announceNext.Store(true)
	}

	if errors.Is(err, leaseplan.ErrTooSoon) {
		return nil
	}
	return err
}

// Status describes the newest LeaseSet.
func (p *Publisher) Status() PublisherStatus {
	plan := p.plan.Status()
	s := PublisherStatus{Leases: plan.Leases}
	if plan.Current != nil {
		s.Published = plan.Current.Published
	}
	return s
}
