package leaseplan

import (
	"cmp"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/mimic"
)

const (
	// maxAhead is how far in the future an urgent LeaseSet may be dated.
	maxAhead = 5 * time.Second
	// RefusedAhead is how far in the future a LeaseSet must be dated for floodfills to refuse it.
	// Since floodfills never stored such a LeaseSet, its successors may have earlier dates.
	RefusedAhead = 2 * time.Minute
	// A visitor can store a detour in the netDB, where its early expiry would leave no entry. So a newer
	// LeaseSet is due supersedeMargin before that. A detour that would be superseded immediately is not signed.
	supersedeMargin   = 35 * time.Second
	minDetourLifetime = supersedeMargin + recheckInterval
)

// sign signs a LeaseSet with the live tunnels if they have changed. If the rate limit does not
// allow one yet, it returns how long to wait.
func (p *Plan) sign(urgent bool) (delay time.Duration, err error) {
	p.signMu.Lock()
	defer p.signMu.Unlock()
	now := p.config.Now()
	p.mu.Lock()
	draft := p.draftLocked(now, nil)
	due := p.dueLocked(draft.Leases, now)
	if due {
		delay = p.delayLocked(now, urgent)
		p.stale = p.stale && delay > 0
	}
	p.mu.Unlock()
	if !due || delay > 0 {
		return delay, nil
	}
	leases := slices.Clone(draft.Leases)
	ls, err := p.signDraft(draft)
	if err == nil {
		err = p.config.Install(ls, urgent)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.signErr = err
	if err != nil {
		p.stale = true
	} else {
		p.current = ls
		p.listed = leases
	}
	return 0, err
}

// Detour signs a LeaseSet without the suspected routers, for the visitors that use them. It is
// never published. Detour returns nil if the rate limit does not allow a LeaseSet, or if no lease
// would remain for long enough.
func (p *Plan) Detour() ([]byte, error) {
	p.signMu.Lock()
	defer p.signMu.Unlock()
	now := p.config.Now()
	p.mu.Lock()
	draft := p.draftLocked(now, p.config.Suspected)
	allowed := p.delayLocked(now, true) <= 0
	p.mu.Unlock()
	if !allowed || lastEnd(draft.Leases).Sub(now) < minDetourLifetime {
		return nil, nil
	}
	ls, err := p.signDraft(draft)
	if err != nil {
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if at := ls.Expires.Add(-supersedeMargin); p.supersedeAt.IsZero() || at.Before(p.supersedeAt) {
		p.supersedeAt = at
	}
	p.detourDate = ls.Published
	return ls.Bytes, nil
}

func lastEnd(leases []i2p.Lease) (end time.Time) {
	for _, l := range leases {
		if l.End.After(end) {
			end = l.End
		}
	}
	return end
}

// supersedeDetoursLocked makes a publication due if a detour is about to expire, and none has followed it.
func (p *Plan) supersedeDetoursLocked(now time.Time) {
	switch last := p.publication.last; {
	case p.supersedeAt.IsZero():
	case last != nil && last.Published.After(p.detourDate):
		p.supersedeAt = time.Time{}
	case !now.Before(p.supersedeAt):
		p.supersedeAt = time.Time{}
		p.stale = true
		p.urgent = true
	}
}

// dueLocked reports whether a LeaseSet with these leases should replace the current one. The expiry
// of a lease alone does not require a replacement.
func (p *Plan) dueLocked(leases []i2p.Lease, now time.Time) bool {
	lacksOneOf := func(list, others []i2p.Lease) bool {
		return slices.ContainsFunc(others, func(l i2p.Lease) bool { return l.End.After(now) && !slices.ContainsFunc(list, l.SameTunnel) })
	}
	extended := slices.ContainsFunc(leases, func(l i2p.Lease) bool {
		i := slices.IndexFunc(p.listed, l.SameTunnel)
		return i >= 0 && l.End.Sub(p.listed[i].End) > retiredRefresh
	})
	clockSetBack := p.signedDate.Sub(now) > RefusedAhead
	keyChanges := p.current != nil && len(p.current.Encrypted) > 0 && !now.Before(blind.NextRenewal(p.current.Published))
	return len(leases) > 0 && (p.stale || clockSetBack || keyChanges || extended || lacksOneOf(p.listed, leases) || lacksOneOf(leases, p.listed))
}

// delayLocked returns how long the next LeaseSet must wait. Each LeaseSet is dated at least a
// second after the previous one, and only urgent ones may be dated ahead of the clock, by up to
// maxAhead. If the dates are further ahead, for example after the clock was set back, signing slows
// down so that the clock catches up.
func (p *Plan) delayLocked(now time.Time, urgent bool) time.Duration {
	if p.retired || p.lastPublished.IsZero() {
		return 0
	}
	clockLead := p.lastPublished.Add(time.Second).Sub(now)
	since := time.Since(p.signedAt)
	if urgent {
		return min(clockLead-maxAhead, 2*time.Second-since)
	}
	return min(clockLead, maxAhead-since)
}

// draftLocked returns an unsigned LeaseSet with the leases of all routers except those for which
// skip returns true. skip may be nil.
func (p *Plan) draftLocked(now time.Time, skip func(router any) bool) *i2p.LeaseSet2 {
	var routers []*routerState
	for name, r := range p.routers {
		if len(r.leases) > 0 && (skip == nil || !skip(name)) {
			routers = append(routers, r)
		}
	}
	slices.SortFunc(routers, func(a, b *routerState) int { return a.order - b.order })
	limit := i2p.MaxLeases
	if len(routers) > 1 {
		limit = cmp.Or(p.config.Leases, mimic.Tunnels)
	}
	lists := make([][]i2p.Lease, len(routers))
	for i, r := range routers {
		lists[i] = validLeases(r.leases, limit, now)
	}
	ls := &i2p.LeaseSet2{Leases: mimic.List(lists, now, p.config.TieKey)}
	if p.retired {
		for i, l := range ls.Leases {
			if latest := now.Add(retiredLifetime); l.End.After(latest) {
				ls.Leases[i].End = latest
			}
		}
	}
	if p.config.Unpublished {
		ls.Flags = i2p.FlagUnpublished
	}
	return ls
}

// validLeases returns the first limit leases that may be listed. i2pd rejects a whole LeaseSet if
// one lease expires too late.
func validLeases(leases []i2p.Lease, limit int, now time.Time) (valid []i2p.Lease) {
	for _, l := range leases {
		left := l.End.Sub(now)
		if len(valid) < limit && left > 0 && left <= i2p.MaxLeaseSetLife && !slices.ContainsFunc(valid, l.SameTunnel) {
			valid = append(valid, l)
		}
	}
	return valid
}

// signDraft signs draft and records the time. The caller must hold p.signMu.
func (p *Plan) signDraft(draft *i2p.LeaseSet2) (*Signed, error) {
	ls, err := p.config.Sign(draft)
	if err != nil {
		return nil, err
	}
	now := p.config.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.signedAt = time.Now()
	p.signedDate = now.Round(0)
	p.lastPublished = ls.Published
	if p.firstSignedAt.IsZero() {
		p.firstSignedAt = p.signedAt
	}
	return ls, nil
}
