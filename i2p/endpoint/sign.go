package endpoint

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/likeness"
)

// sign makes a LeaseSet of the live tunnels if they have changed. If it is too early for another one,
// it returns how long to wait. After an urgent one the caller notifies remotes.
func (p *Publisher) sign(urgent bool) (delay time.Duration, err error) {
	p.signing.Lock()
	defer p.signing.Unlock()
	now := time.Now()
	p.mu.Lock()
	draft, before := p.draftLocked(now, nil), p.listed
	due := p.dueLocked(draft.Leases, now)
	if due {
		delay = p.delayLocked(now, urgent)
		p.stale = p.stale && delay > 0
	}
	p.mu.Unlock()
	if !due || delay > 0 {
		return delay, nil
	}
	e := p.config.Endpoint
	leases, hidden, notified := slices.Clone(draft.Leases), draft.Flags&i2p.FlagUnpublished != 0, urgent || e.untold.Load()
	ls, signed, err := p.signDraft(draft)
	if err == nil {
		err = e.SetLeaseSet(signed)
	}
	p.mu.Lock()
	if p.signErr = err; err != nil {
		p.stale = true
	} else {
		p.current, p.listed, p.hidden = signed, leases, hidden
		p.status.Published, p.status.Expires = ls.Published, ls.Expires
	}
	p.mu.Unlock()
	if err == nil && !notified {
		e.leasesChanged(before, leases)
	}
	return 0, err
}

func (p *Publisher) due() bool {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.dueLocked(p.draftLocked(now, nil).Leases, now)
}

// dueLocked reports whether a LeaseSet with these leases should replace the current one. A lease that
// has merely expired is no reason.
func (p *Publisher) dueLocked(leases []i2p.Lease, now time.Time) bool {
	lacksOneOf := func(list, others []i2p.Lease) bool {
		return slices.ContainsFunc(others, func(l i2p.Lease) bool { return l.End.After(now) && !slices.ContainsFunc(list, l.SameTunnel) })
	}
	extended := slices.ContainsFunc(leases, func(l i2p.Lease) bool {
		i := slices.IndexFunc(p.listed, l.SameTunnel)
		return i >= 0 && l.End.Sub(p.listed[i].End) > retiredRefresh
	})
	clockSetBack := p.signedAt.Round(0).Sub(now) > refusedAhead
	return len(leases) > 0 && (p.stale || clockSetBack || extended || lacksOneOf(p.listed, leases) || lacksOneOf(leases, p.listed))
}

// delayLocked returns how long the next LeaseSet must wait. Each is dated at least a second after the
// last, so only urgent ones may be dated ahead of the clock, by up to maxAhead. If dates are further
// ahead, as after the clock was set back, signing is slow enough for the clock to catch up.
func (p *Publisher) delayLocked(now time.Time, urgent bool) time.Duration {
	if !p.successor.IsZero() || p.dated.IsZero() {
		return 0
	}
	ahead, since := p.dated.Add(time.Second).Sub(now), now.Sub(p.signedAt)
	if urgent {
		return min(ahead-maxAhead, 2*time.Second-since)
	}
	return min(ahead, maxAhead-since)
}

// draftLocked returns an unsigned LeaseSet of all routers but those that skip, if set, selects.
func (p *Publisher) draftLocked(now time.Time, skip func(router any) bool) *i2p.LeaseSet2 {
	var routers []*reported
	for name, r := range p.routers {
		if skip == nil || !skip(name) {
			routers = append(routers, r)
		}
	}
	slices.SortFunc(routers, func(a, b *reported) int { return a.order - b.order })
	most := i2p.MaxLeases
	if len(routers) > 1 {
		most = cmp.Or(p.config.Leases, likeness.Tunnels)
	}
	lists := make([][]i2p.Lease, len(routers))
	for i, r := range routers {
		lists[i] = validLeases(r.leases, most, now)
	}
	ls := &i2p.LeaseSet2{Leases: likeness.List(lists, now)}
	if !p.successor.IsZero() {
		shorten(ls.Leases, now)
	}
	if p.config.Unpublished {
		ls.Flags = i2p.FlagUnpublished
	}
	return ls
}

// validLeases returns the first of a router's leases that may be listed. i2pd rejects a whole LeaseSet
// for one lease that ends too late.
func validLeases(leases []i2p.Lease, most int, now time.Time) (valid []i2p.Lease) {
	for _, l := range leases {
		left := l.End.Sub(now)
		if len(valid) < most && left > 0 && left <= i2p.MaxLeaseSetLife && !slices.ContainsFunc(valid, l.SameTunnel) {
			valid = append(valid, l)
		}
	}
	return valid
}

// signDraft signs a LeaseSet and returns it parsed and as bytes. The caller holds p.signing.
func (p *Publisher) signDraft(draft *i2p.LeaseSet2) (*i2p.LeaseSet2, []byte, error) {
	sign := p.config.Sign
	if sign == nil {
		sign = p.signByKeys
	}
	draft.Keys = p.config.Endpoint.Keys()
	signed, err := sign(draft)
	if err != nil {
		return nil, nil, err
	}
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return nil, nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.signedAt, p.dated = time.Now(), ls.Published
	return ls, signed, nil
}

// signByKeys dates a LeaseSet, commits and signs it.
func (p *Publisher) signByKeys(ls *i2p.LeaseSet2) ([]byte, error) {
	ls.Destination, ls.Offline = p.config.Keys.Destination, p.config.Keys.Offline
	if ls.OfflineExpired() {
		return nil, fmt.Errorf("the offline signature of the keys has expired: %w", i2p.ErrInvalid)
	}
	ls.Published = time.Now().Truncate(time.Second)
	if !ls.Published.After(p.version) && p.version.Sub(ls.Published) <= refusedAhead {
		ls.Published = p.version.Add(time.Second)
	}
	ls.Published = later(ls.Published, p.leastDate())
	ls.Expires = Expiry(ls.Published, ls.Leases)
	if p.config.Commit != nil {
		if err := p.config.Commit(ls); err != nil {
			return nil, fmt.Errorf("commit a LeaseSet: %w", err)
		}
	}
	p.version = ls.Published
	return ls.Sign(p.config.Keys)
}

// Expiry is when a LeaseSet ends that was published then: with its last tunnel, if it may live so
// long.
func Expiry(published time.Time, leases []i2p.Lease) time.Time {
	end := slices.MaxFunc(leases, func(a, b i2p.Lease) int { return a.End.Compare(b.End) }).End
	if latest := published.Add(i2p.MaxLeaseSetLife); end.After(latest) {
		return latest
	}
	return end
}
