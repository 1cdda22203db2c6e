package endpoint

import (
	"slices"
	"sync"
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
	// idleNoticeInterval spreads the notices to idle remotes.
	idleNoticeInterval = 5 * time.Millisecond
	// earlyEnd is how long before its end a lease must be withdrawn to count as failed. A lease that
	// is renewed is withdrawn later, and keeps working.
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
}

// Close reports that the router is lost, or leaves. SetLeaseSet should already have a LeaseSet
// without its tunnels, which remotes are now sent.
func (l *Link) Close() {
	if l.remove() {
		l.endpoint.notifyAll(l.carries, true)
	}
}

// Cancel removes a router that could not be reached: no remote knows tunnels of it.
func (l *Link) Cancel() { l.remove() }

// remove reports whether the router was there.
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

// leasesChanged notifies remotes if a lease has ended early.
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
			n.repeats = activeRepeats
			p.notify(n)
		case p.idle(now) > i2p.MaxLeaseSetLife:
		case n.moved || everyone:
			n.repeats = idleRepeats
			e.idleNotices.push(p, n)
		}
	}
}

// notify sends a notice and repeats it until the remote has reacted. It replaces an earlier one.
func (p *Peer) notify(n notice) {
	p.mu.Lock()
	p.notices++
	id := p.notices
	p.mu.Unlock()
	p.sendNotice(n, id, 0, time.Time{})
}

// sendNotice sends one copy. If nothing was received since the previous one, it takes another path.
func (p *Peer) sendNotice(n notice, id, copies int, previous time.Time) {
	now := time.Now()
	p.mu.Lock()
	silent := p.heardAt.Before(previous)
	done := p.session.Told()
	if n.suspect != nil {
		done = !silent || !n.suspect.doubted.Load()
	}
	if copies > 0 && (done || id != p.notices) {
		p.mu.Unlock()
		return
	}
	p.endpoint.drops.count(p.sealLocked(n.detour, ratchet.Options{LeaseSet: n.suspect == nil}, silent, now))
	p.mu.Unlock()
	if n.moved {
		(*p.endpoint.user.Load()).Moved(p.name(), n.lost)
	}
	if copies < n.repeats {
		wait := p.timeout(minNoticeInterval, 1.5) * time.Duration(copies+1)
		time.AfterFunc(wait, func() { p.sendNotice(n, id, copies+1, now) })
	}
}

// A noticeQueue paces notices. A remote is in it once, however many tunnels fail meanwhile.
type noticeQueue struct {
	mu           sync.Mutex
	pending      map[*Peer]notice // nil while no timer runs
	urgent, rest []*Peer
}

func (q *noticeQueue) push(p *Peer, n notice) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending == nil {
		q.pending = map[*Peer]notice{}
		time.AfterFunc(idleNoticeInterval, q.sendNext)
	}
	switch _, queued := q.pending[p]; {
	case queued:
		return
	case n.moved:
		q.urgent = append(q.urgent, p)
	default:
		q.rest = append(q.rest, p)
	}
	q.pending[p] = n
}

func (q *noticeQueue) sendNext() {
	q.mu.Lock()
	list := &q.urgent
	if len(*list) == 0 {
		list = &q.rest
	}
	p := (*list)[0]
	*list = (*list)[1:]
	n := q.pending[p]
	if delete(q.pending, p); len(q.pending) > 0 {
		time.AfterFunc(idleNoticeInterval, q.sendNext)
	} else {
		q.pending, q.urgent, q.rest = nil, nil, nil
	}
	q.mu.Unlock()
	p.notify(n)
}
