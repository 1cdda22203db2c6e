package stock

import (
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
)

// Status returns the fields of a leader's status that depend on the routers.
func (p *Planner) Status() *controlpb.Status {
	issued := p.issuer.Issued()

	p.mu.Lock()
	defer p.mu.Unlock()

	now := p.cfg.Now()
	cause, unreachable := p.unreachableLocked(issued, now)
	s := &controlpb.Status{
		Publishes:   p.publishes,
		NetDb:       p.netDBStatusLocked(),
		Backends:    p.backendsLocked(issued),
		Unreachable: unreachable,
		Cause:       cause,
	}
	if p.refugeUntil.After(now) {
		s.RefugeUntilMs = p.issuer.Date(p.refugeUntil).UnixMilli()
	}

	for _, name := range p.namesLocked() {
		s.Frontends = append(s.Frontends, p.statusOfLocked(p.frontends[name]))
	}
	if p.merged != nil {
		s.Merged = p.merged.status(p.poolsLocked(now))
		s.Publication = p.publicationLocked()
	}
	return s
}

// publicationLocked reports which publishers have the last published LeaseSet.
func (p *Planner) publicationLocked() *controlpb.Publication {
	m := &controlpb.Publication{AtMs: p.issuer.Date(p.mergedAt).UnixMilli()}
	if !p.mergedInstalledAt.IsZero() {
		m.TakenMs = p.issuer.Date(p.mergedInstalledAt).UnixMilli()
	}
	for _, name := range p.namesLocked() {
		f := p.frontends[name]
		if !f.publisher || !f.attached || !f.up {
			continue
		}
		m.Publishers = append(m.Publishers, name)
		if p.hasMergedLocked(f) {
			m.TakenBy = append(m.TakenBy, name)
		}
	}
	return m
}

// hasMergedLocked reports whether f is a publisher whose router has the last published LeaseSet.
func (p *Planner) hasMergedLocked(f *frontend) bool {
	return f.publisher && p.merged != nil && f.installedSeq >= p.merged.Install.Seq
}

func (p *Planner) statusOfLocked(f *frontend) *controlpb.FrontendStatus {
	s := &controlpb.FrontendStatus{
		Name:         f.name,
		Member:       f.isMember(),
		Publisher:    f.publisher,
		Attached:     f.attached,
		Up:           f.up && !f.silent,
		Leases:       ctlwire.LeaseMessages(f.leases),
		InstalledSeq: f.installedSeq,
		Error:        f.installError,
		Draining:     f.isDraining(),
		DrainUntilMs: p.drainUntilMsLocked(f),
		Refuge:       f.refuge,
		Listed:       uint32(p.countListedLocked(f)),
		ClockKnown:   f.clockKnown,
		ClockOffMs:   f.clockOffset.Milliseconds(),
	}
	if f.perRouter != nil {
		s.Own = f.perRouter.describe()
	}
	return s
}

// countListedLocked counts f's leases in the published LeaseSet.
func (p *Planner) countListedLocked(f *frontend) (count int) {
	if p.merged == nil {
		return 0
	}
	listed := tunnelsOf(p.merged.LeaseSet.Leases)
	for _, l := range f.leases {
		if listed[keyOf(l)] {
			count++
		}
	}
	return count
}

// status returns the status of s, including the number of pools that have a lease in s.
func (s *signedLeaseSet) status(pools []pool) *controlpb.LeaseSetStatus {
	listed := tunnelsOf(s.LeaseSet.Leases)
	routers := 0
	for _, p := range pools {
		if anyListed(p.leases, listed) {
			routers++
		}
	}
	described := s.describe()
	described.Routers = uint32(routers)
	described.LeaseSet = s.Install.LeaseSet
	return described
}

// describe returns the status of s, without counting its routers.
func (s *signedLeaseSet) describe() *controlpb.LeaseSetStatus {
	return &controlpb.LeaseSetStatus{
		Term:      s.Install.Term,
		Seq:       s.Install.Seq,
		Published: s.LeaseSet.Published.Unix(),
		Expires:   s.LeaseSet.Expires.Unix(),
		Leases:    uint32(len(s.LeaseSet.Leases)),
	}
}
