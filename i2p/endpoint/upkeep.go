package endpoint

import (
	"maps"
	"slices"
	"time"
)

const (
	upkeepInterval = 10 * time.Second
	// keepAliveInterval is well below the eight minutes after which stock routers drop a session.
	keepAliveInterval = 4 * time.Minute
	// renewalWindow is how long before its expiry stock routers start to replace a tunnel.
	renewalWindow = 30 * time.Second
)

func (e *Endpoint) allPeers() []*Peer {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return slices.Collect(maps.Values(e.peers))
}

func (e *Endpoint) active(p *Peer) bool { return (*e.user.Load()).Active(p.remoteHash()) }

// addLocked adds a peer. Peers are removed with their sessions, so MaxSessions limits the number of
// peers too.
func (e *Endpoint) addLocked(p *Peer) {
	if sessions := e.sessions.Load(); sessions != nil && len(e.bySession) > sessions.Len()*5/4+8 {
		e.pruneLocked()
	}
	e.bySession[p.session] = p
	if !e.upkeepScheduled {
		e.upkeepScheduled = true
		time.AfterFunc(upkeepInterval, e.upkeep)
	}
}

func (e *Endpoint) pruneLocked() {
	for session, p := range e.bySession {
		if session.Forgotten() {
			e.removeLocked(p)
		}
	}
}

func (e *Endpoint) removeLocked(p *Peer) {
	delete(e.bySession, p.session)
	if e.peers[p.remoteHash()] == p {
		delete(e.peers, p.remoteHash())
	}
}

// upkeep triggers keep-alives and prunes forgotten peers. It reschedules itself as long as there
// are peers.
func (e *Endpoint) upkeep() {
	now := time.Now()
	for _, p := range e.allPeers() {
		if e.expelIfBlocked(p) { // its session may be inherited, or older than the first LeaseSet
			continue
		}
		if p.needsKeepAlive(now) && e.active(p) {
			(*e.user.Load()).Moved(p.remoteHash(), now)
		}
	}
	if sessions := e.sessions.Load(); sessions != nil && e.notices.isEmpty() {
		e.leaseRecord.dropWithdrawn(sessions, e.listed(), now)
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.pruneLocked()
	e.upkeepScheduled = len(e.bySession) > 0
	if e.upkeepScheduled {
		time.AfterFunc(upkeepInterval, e.upkeep)
	}
}

// needsKeepAlive reports whether an idle stream must exchange a packet, and with it both LeaseSets.
// A side that publishes no LeaseSet is unreachable once the other side's copy has expired. An empty
// message is not enough, because i2pd replies only to stream packets.
func (p *Peer) needsKeepAlive(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	silence := now.Sub(p.receivedAt)
	leaseRemaining := p.leasesEnd().Sub(now)
	switch {
	case p.receivedAt.IsZero(), min(silence, now.Sub(p.sentAt)) < upkeepInterval*9/10, leaseRemaining < -leaseGrace:
		return false
	case leaseRemaining < renewalWindow, silence > keepAliveInterval && silence < keepAliveInterval+time.Minute:
		return true
	}
	return p.ourLeaseSetExpires.Sub(now) < 2*renewalWindow && p.endpoint.leaseSetExpires().After(p.ourLeaseSetExpires)
}
