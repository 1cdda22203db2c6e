package endpoint

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/ratchet"
)

// Nothing tells a remote that a tunnel has died: it would notice only by its own timeouts. So remotes
// that may still use one get our new LeaseSet by another path.

const (
	// A notice is repeated after a little more than a round trip, and then at growing intervals.
	minNoticeInterval = 250 * time.Millisecond
	activeRepeats     = 7
	// An idle i2pd does not answer, so it gets all repeats. The remote's own tunnel may be dead too.
	idleRepeats = 2
	// earlyEnd is how long before its expiry a lease must be withdrawn to count as failed. A
	// renewed lease is withdrawn later, and keeps working.
	earlyEnd = 45 * time.Second
)

// A notice tells one remote to stop using some of our tunnels.
type notice struct {
	lost    time.Time
	moved   bool // data in flight may be lost
	repeats int
	// detour, if set, is sent instead of the Destination's LeaseSet while suspect is suspected.
	detour  []ratchet.Clove
	suspect *Link

	priority   priority
	id, copies int
	sentAt     time.Time // of the last copy
}

// Close reports that the router is lost or leaving. SetLeaseSet should already have a LeaseSet
// without its tunnels, which is now sent to remotes.
func (l *Link) Close() {
	if l.remove() {
		l.endpoint.notifyAll(l.carries, true)
	}
}

// Cancel removes a router that never became reachable, so that no remote knows its tunnels.
func (l *Link) Cancel() { l.remove() }

// remove removes the router, and reports whether it was connected.
func (l *Link) remove() bool {
	e := l.endpoint
	if l.closed.Swap(true) {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	links := slices.DeleteFunc(slices.Clone(*e.links.Load()), func(other *Link) bool { return other == l })
	e.links.Store(&links)
	return true
}

func (l *Link) carries(r route) bool { return r.link == l }

// leasesChanged notifies remotes if a lease was withdrawn early.
func (e *Endpoint) leasesChanged(before, after []i2p.Lease) {
	var failed []uint32
	for _, lease := range before {
		if time.Until(lease.End) > earlyEnd && !slices.ContainsFunc(after, lease.SameTunnel) {
			failed = append(failed, lease.Tunnel)
		}
	}
	if len(failed) > 0 {
		// Single tunnels fail often, so most idle remotes are notified only if nothing else is left.
		e.notifyAll(func(r route) bool { return slices.Contains(failed, r.tunnel) }, 2*len(failed) >= len(before))
	}
}

// notifyAll sends our LeaseSet to the remotes that are active or used an affected route, and with
// everyone also to the other idle ones. Only affected remotes retransmit their data.
func (e *Endpoint) notifyAll(affected func(route) bool, everyone bool) {
	now := time.Now()
	for _, p := range e.allPeers() {
		n := notice{lost: now, moved: p.uses(affected)}
		switch {
		case e.active(p):
			n.repeats, n.priority = activeRepeats, n.choose(affectedActive, otherActive)
		case p.idle(now) <= i2p.MaxLeaseSetLife && (n.moved || everyone):
			n.repeats, n.priority = idleRepeats, n.choose(affectedIdle, otherIdle)
		default:
			continue
		}
		e.notices.push(p, n)
	}
	e.sendNotices()
}

func (n notice) choose(affected, other priority) priority {
	if n.moved {
		return affected
	}
	return other
}

// notify sends a notice and repeats it until the remote has reacted. It replaces an earlier one. If nothing
// was received since the previous copy, it takes another path.
func (p *Peer) notify(n notice) {
	now, e := time.Now(), p.endpoint
	p.mu.Lock()
	if n.copies == 0 {
		p.notices++
		n.id = p.notices
	} else if p.noticedLocked(n) {
		p.mu.Unlock()
		return
	}
	e.drops.count(p.sealLocked(n.detour, ratchet.Options{LeaseSet: n.suspect == nil}, p.heardAt.Before(n.sentAt), now))
	p.mu.Unlock()
	if n.moved {
		(*e.user.Load()).Moved(p.name(), n.lost)
	}
	if n.copies == n.repeats {
		return
	}
	n.copies, n.sentAt, n.priority = n.copies+1, now, n.choose(affectedAgain, otherAgain)
	time.AfterFunc(p.timeout(minNoticeInterval, 1.5)*time.Duration(n.copies), func() {
		p.mu.Lock()
		done := p.noticedLocked(n)
		p.mu.Unlock()
		if !done {
			e.notices.push(p, n)
			e.sendNotices()
		}
	})
}

// noticedLocked reports whether a notice needs no further copy.
func (p *Peer) noticedLocked(n notice) bool {
	switch {
	case n.id != p.notices:
		return true
	case n.suspect != nil:
		return !p.heardAt.Before(n.sentAt) || !n.suspect.suspected.Load()
	}
	return p.session.Told()
}
