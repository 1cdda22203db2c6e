package backend

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

const (
	// firstPingAfter is when the first ping goes out after a loss: when the new
	// frontend's router has had time to get a LeaseSet that is newer than the lost
	// router's. The peer takes no older one, and i2pd 2.58 drops all pings after the
	// first until that is answered.
	firstPingAfter = 100 * time.Millisecond
	// migrationLimit is how long a peer whose frontend is lost is pinged. A router takes a
	// new session for an old one only when that is 120 s old (i2pd, Java).
	migrationLimit = 150 * time.Second
	// streamsLimit is the same for a peer with streams: for as long as these wait for an
	// ack (streaming.Config.GiveUp).
	streamsLimit = 5 * time.Minute
	// pingWaitMost is the longest wait between two pings to a peer.
	pingWaitMost = 8 * time.Second
	// drainPingSpread is added to pingWaitMost at random while a frontend drains: its
	// peers are in no hurry, and there may be many.
	drainPingSpread = 7 * time.Second
	// leaseSetPatience is how long a ping waits until its router has a newer LeaseSet than
	// the peer may hold: they are renewed every 10 s. If another router has one, the ping
	// goes there after leaseSetHere.
	leaseSetPatience = 12 * time.Second
	leaseSetHere     = time.Second
	// pingStatusWait is how long the router may take to say that a ping went out. A lookup
	// of the peer's LeaseSet takes i2pd 12 s at most.
	pingStatusWait = 15 * time.Second
	// resumeCheck is when the streams of a peer that left a draining frontend are looked
	// after. They need no nudge to go on, so those that do go on are left alone.
	resumeCheck = time.Second
)

// pingWaits are the waits after the first pings: a loss in the tunnels is made good soon,
// while a peer that cannot migrate yet costs little.
var pingWaits = [...]time.Duration{
	100 * time.Millisecond, 400 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2 * time.Second, 4 * time.Second,
}

// pingWait is the wait after a number of pings. It is at least a round trip: no answer can come sooner,
// and each repetition retransmits data.
func pingWait(pings int, roundTrip time.Duration) time.Duration {
	if pings <= len(pingWaits) {
		return min(max(pingWaits[pings-1], roundTrip), pingWaitMost)
	}
	return pingWaitMost
}

// A migration moves one peer to another frontend, because its own is lost or drains. It
// has two phases:
//
//	pinging --a packet comes in by another frontend--> resuming --all streams are heard--> over
//
// In the first the peer is pinged until it is heard or the time is up. The first ping
// goes alone. A router that does not know the peer's LeaseSet has each message wait for
// that, and then begins a session with each; i2pd 2.58 sends what comes later by the last
// of those, while the peer has answered the first, and nothing gets through until the
// last one's path expires, 120 s later (libi2pd_client/I2CP.cpp, SendMsgTo,
// AddRoutingSession). So nothing else is sent before the router says that the ping went
// out. After that, each ping to a peer whose frontend is lost is followed by a nudge to
// its streams, for peers that answer no pings.
//
// A peer that is heard may still have streams that are not: each keeps its session until
// it notices that this is dead. So in the second phase those that are silent are nudged,
// at once and again.
//
// While no frontend is up, a migration waits for one. frontends.mu guards all of it.
type migration struct {
	peer *peer
	// from is the frontend that the peer was heard by before. If drains is set, it is not
	// lost and serves the peer until that is heard elsewhere.
	from   *frontendConn
	drains bool
	// to is the frontend whose router sends the pings; nil as long as there is none.
	to    *frontendConn
	token pingToken

	awaitsStatus bool // the router has not said yet what became of the last ping
	pinged       bool // a ping went out by to
	everPinged   bool // a ping went out since the loss, by any frontend
	arrived      bool // it is in its second phase
	// lostAt is when the peer's streams began to stall; since is from when on a stream
	// counts as heard, which a second loss moves.
	lostAt, since time.Time
	streams       int // there were at the loss
	// silent is how many streams were not heard since then; -1 if they were not counted
	// yet.
	silent      int
	streamHeard bool // a packet of a stream came, which may be a new one
	resumed     bool // a stream that was silent is not any more

	// newest is the date of the newest LeaseSet of ours that the peer may hold: it takes
	// none that is not newer. leaseSetBy is until when a ping waits that would bring no
	// newer one; zero: none waits.
	newest     uint32
	leaseSetBy time.Time

	// notBefore is until when the peer's session is surely too young to be replaced.
	notBefore time.Time

	task  task
	pings int // in this phase
	until time.Time
}

// blocksStreams reports whether nothing but a ping may go to the peer.
func (m *migration) blocksStreams() bool { return !m.drains && !m.arrived && !m.pinged }

// blocksDatagrams is blocksStreams for datagrams. While a session is too young for a ping
// they may pass: they arrive, and nothing would send them again.
func (m *migration) blocksDatagrams() bool {
	return m.blocksStreams() && (m.awaitsStatus || time.Since(m.since) < firstPingAfter)
}

// migrationLocked returns the migration of a peer, or nil.
func (f *frontends) migrationLocked(hash i2p.Hash) *migration {
	for _, t := range [...]*peerTable{f.peers, f.unverified} {
		if p := t.byHash[hash]; p != nil {
			return p.migration
		}
	}
	return nil
}

// migrationOfLocked returns the migration of a peer, a new one if it has none.
func (f *frontends) migrationOfLocked(p *peer) *migration {
	if p.migration == nil {
		m := &migration{peer: p, from: p.conn, task: task{reason: toMigrate, peer: p}}
		for m.token.id() == 0 || f.migrations[m.token.id()] != nil {
			m.token = newPingToken(f.host.newID)
		}
		f.migrations[m.token.id()], p.migration = m, m
	}
	return p.migration
}

func (f *frontends) endMigrationLocked(m *migration) {
	delete(f.migrations, m.token.id())
	f.unscheduleLocked(&m.task)
	m.peer.migration = nil
}

// A connectedPeer is a peer of a frontend, with the number and round trip of its streams.
type connectedPeer struct {
	*peer
	streams  int
	measured time.Duration
}

// peersOf returns the peers of c. It asks the Stack for their streams, so it must be
// called without the lock; the peers may have another frontend when it returns.
func (f *frontends) peersOf(c *frontendConn) (all []connectedPeer) {
	f.mu.Lock()
	for _, t := range [...]*peerTable{f.peers, f.unverified} {
		t.each(func(p *peer) {
			if p.conn == c {
				all = append(all, connectedPeer{peer: p})
			}
		})
	}
	f.mu.Unlock()
	if stack := f.host.stack(); stack != nil {
		for i := range all {
			all[i].streams, all[i].measured = stack.Streams(all[i].hash), stack.RoundTrip(all[i].hash)
		}
	}
	return all
}

// isWorthMovingLocked reports whether a peer is to migrate. One without a stream that was
// silent for long will begin a new session by itself.
func (f *frontends) isWorthMovingLocked(p connectedPeer, now time.Time) bool {
	lately := !p.heard.Before(now.Add(-f.host.cfg.StrandWindow))
	return p.sender != nil && f.host.cfg.signs() && (lately || p.streams > 0 || p.migration != nil)
}

// migrateFromLost has the peers of c, which is lost, migrate. Those that are not worth it
// just get another frontend.
func (f *frontends) migrateFromLost(c *frontendConn) {
	peers := f.peersOf(c)
	for _, p := range peers {
		if p.streams > 0 {
			f.host.stack().WaitAnew(p.hash)
		}
	}
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range peers {
		if p.conn == c { // still
			p.roundTrip = p.measured
			f.migrateLostLocked(p, now)
		}
	}
	f.replaceTargetLocked(c, now)
}

func (f *frontends) migrateLostLocked(p connectedPeer, now time.Time) {
	if f.isWorthMovingLocked(p, now) {
		if p.migration == nil || p.migration.drains || p.migration.arrived {
			f.lost++
		}
		f.startLostLocked(p, now)
	}
	p.conn, p.joined, p.youngUntil = f.chooseLocked(p.hash, nil), time.Time{}, time.Time{}
	if p.migration != nil {
		p.migration.to = p.conn
	}
}

// startLostLocked begins the migration of a peer whose frontend is lost, or begins it again.
func (f *frontends) startLostLocked(p connectedPeer, now time.Time) {
	m := f.migrationOfLocked(p.peer)
	if m.to == nil || m.arrived || m.awaitsStatus || m.pinged {
		m.mayHold(p.conn)
	}
	if m.arrived || m.drains {
		m.notBefore, m.everPinged = time.Time{}, false
	}
	m.notBefore = later(m.notBefore, p.youngUntil)
	if m.lostAt.IsZero() || m.resumed {
		m.lostAt, m.silent, m.resumed = now, -1, false
	}
	m.drains, m.awaitsStatus, m.pinged = false, false, false
	m.arrived, m.streamHeard = false, false
	m.since, m.until = now, now.Add(migrationLimit)
	if p.streams > 0 {
		m.until = now.Add(streamsLimit)
	}
	m.streams, m.pings, m.task.reserved = p.streams, 0, false
	m.leaseSetBy = time.Time{}
	f.scheduleLocked(&m.task, later(m.notBefore, now.Add(firstPingAfter)))
}

// replaceTargetLocked finds another frontend for peers that were to leave a draining one
// for c.
func (f *frontends) replaceTargetLocked(c *frontendConn, now time.Time) {
	for _, m := range f.migrations {
		if m.drains && !m.arrived && m.to == c {
			f.retargetLocked(m, f.chooseUndrainedLocked(m.peer), now)
		}
	}
}

// offerLocked gives c, which is up now, to migrations that had no frontend to go to.
func (f *frontends) offerLocked(c *frontendConn) {
	now := time.Now()
	for _, m := range f.migrations {
		if m.to != nil || (m.drains && c.draining) {
			continue
		}
		m.to = c
		if m.peer.conn == nil {
			m.peer.conn = c
		}
		f.scheduleLocked(&m.task, later(m.notBefore, now))
	}
}

// A frontend drains before its router is taken away. Its peers migrate to others by
// pings, while it serves them on: a peer is answered by it until it is heard by another,
// and for as long as the drain lasts if it cannot migrate, as when it publishes no
// LeaseSet.
//
// Effects of a ping by another router on a peer whose session with the draining one lives,
// in i2pd 2.45.1 and 2.58 (libi2pd/Garlic.cpp, AddECIESx25519Session, which a New Session
// message with our static key gets to):
//
//   - The session is not over 120 s old (CanBeRestarted): the new one is not put
//     into the table of sessions. The pong is sent by the session that is there,
//     which lives on, so it comes in by the draining frontend and says nothing. But
//     the LeaseSet that came along is taken (Destination.cpp,
//     HandleDatabaseStoreMessage): the peer then sends what is for the draining
//     router to the other, where nobody can read it, until it gets a newer
//     LeaseSet again. So there is no ping before the session must be old enough.
//   - It is older: it is terminated and the new one takes its place, with the
//     LeaseSet that came along if that is newer. Streams see that theirs is
//     terminated before their next packet and go by the new one (Streaming.cpp,
//     SendPackets); so does the pong. Messages of the draining router are
//     understood only until the tags of the terminated session are cleaned
//     up, within about a minute: nothing may be sent by it from then on.

const (
	// sessionAge is how long a peer must have been heard by a frontend to migrate to
	// another: the 120 s, and some for the clocks' whole seconds.
	sessionAge = 123 * time.Second
	// drainPingAfter is when the first ping goes out after a drain began: when all others'
	// routers have newer LeaseSets than the draining one, which the peer would keep to
	// otherwise, by a session that this one does not know. The leader makes them at once;
	// should it be lost just then, the next one does. There is no hurry: the draining
	// router serves on.
	drainPingAfter = 10 * time.Second
	// stragglerTime is how long packets of a peer that has migrated may still come in by
	// the draining frontend without taking the peer back there.
	stragglerTime = 5 * time.Second
)

// setDraining has a frontend drain, or ends that. It is called on the goroutine that reads
// the connection.
func (c *frontendConn) setDraining(draining bool) {
	f := c.frontends
	defer f.host.contain("peers stay with a frontend that drains")
	f.host.log.Info("frontend drains", "frontend", c.name(), "draining", draining)
	f.mu.Lock()
	c.draining = draining
	f.mu.Unlock()
	if draining {
		f.migrateFromDraining(c)
	} else {
		f.stayWith(c)
	}
}

// migrateFromDraining has the peers of c, which drains, migrate.
func (f *frontends) migrateFromDraining(c *frontendConn) {
	peers := f.peersOf(c)
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range peers {
		p.roundTrip = p.measured
		switch {
		case p.conn != c || (p.migration != nil && p.migration.drains):
		case p.migration != nil && !p.migration.arrived: // it was to come here and did not yet
			f.retargetLocked(p.migration, f.chooseLocked(p.hash, nil), now)
		case f.isWorthMovingLocked(p, now):
			f.migrateDrainingLocked(p.peer, now)
		}
	}
	f.replaceTargetLocked(c, now)
}

// migrateDrainingLocked has p leave its frontend, which drains. Its first ping is due when its
// session is old enough, or later if no frontend can send it by then.
func (f *frontends) migrateDrainingLocked(p *peer, now time.Time) {
	if p.migration != nil { // its streams came here just now; they will come along
		f.endMigrationLocked(p.migration)
	}
	due := now.Add(sessionAge)
	if !p.joined.IsZero() {
		due = later(p.joined.Add(sessionAge), now.Add(drainPingAfter))
	}
	m := f.migrationOfLocked(p)
	m.drains, m.to, m.silent = true, f.chooseUndrainedLocked(p), -1
	m.until, m.notBefore = now.Add(forever), due
	f.scheduleLocked(&m.task, due)
}

// forever is a time that a drain will not last.
const forever = 365 * 24 * time.Hour

// chooseUndrainedLocked returns the frontend that is to take p from one that drains; nil
// if there is none.
func (f *frontends) chooseUndrainedLocked(p *peer) *frontendConn {
	if c := f.chooseLocked(p.hash, nil); c != nil && c.reluctance() == 0 {
		return c
	}
	return nil
}

// stayWith ends the migration of the peers that are still with c, which drains no more.
func (f *frontends) stayWith(c *frontendConn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range f.migrations {
		if m.drains && !m.arrived && m.from == c {
			f.endMigrationLocked(m)
		}
	}
	f.offerLocked(c) // to the peers of others that drain
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// advanceLocked takes p's migration on, now that p was heard by c.
func (f *frontends) advanceLocked(p *peer, c *frontendConn, now time.Time) {
	m := p.migration
	switch {
	case m.drains && c.draining && !m.arrived: // still served by the one that it is to leave
		m.from = c
	case m.drains && c.draining: // it went back
		f.endMigrationLocked(m)
	case m.arrived:
		m.from, m.to = c, c
	default:
		if m.drains {
			p.leftUntil = now.Add(max(stragglerTime, 2*p.roundTrip))
		}
		if f.host.stack() == nil {
			f.endMigrationLocked(m)
			return
		}
		f.arriveLocked(m, c, now)
	}
}

// arriveLocked begins the second phase: the peer was heard by c.
func (f *frontends) arriveLocked(m *migration, c *frontendConn, now time.Time) {
	m.arrived, m.from, m.to = true, c, c
	m.pings = 0
	due := now
	if m.drains {
		m.since, m.until = now, now.Add(migrationLimit)
		due = now.Add(max(resumeCheck, 2*m.peer.roundTrip))
	}
	f.scheduleLocked(&m.task, due)
}

// decide returns what to do about a migration that is due.
func (m *migration) decide(now time.Time) decision {
	switch {
	case !now.Before(m.until):
		return giveUp
	case m.arrived:
		return nudgeStreams
	case m.awaitsStatus:
		return assumePingSent
	case m.to == nil || !m.to.up():
		return awaitFrontend
	case !m.task.reserved && m.lacksLeaseSet(now):
		return awaitLeaseSet
	case !m.task.reserved:
		return reserveMoment
	case m.pinged && !m.drains:
		return pingAndNudge
	}
	return sendPing
}

// A peer takes the LeaseSet that a ping brings only if that is newer than the one that it
// holds: the lost router's last, or what a ping by another frontend has brought. If not,
// it takes the session of the one and sends to the leases of the other, whose router
// cannot read that, and nothing passes until it can migrate again: after 120 s. So a ping
// waits until its router has a newer LeaseSet, or goes by another that has one.

// setPublished notes the date of the LeaseSet that the frontend's router has.
func (c *frontendConn) setPublished(published uint32) {
	c.frontends.mu.Lock()
	defer c.frontends.mu.Unlock()
	c.published = published
}

// mayHold notes that the peer may hold the LeaseSet of c's router.
func (m *migration) mayHold(c *frontendConn) {
	if c != nil {
		m.newest = max(m.newest, c.published)
	}
}

// hasNewer reports whether the LeaseSet of c's router is newer than what the peer may
// hold, as far as is known.
func (c *frontendConn) hasNewer(m *migration) bool {
	return c.published == 0 || c.published > m.newest
}

// lacksLeaseSet reports whether a ping has to wait for a newer LeaseSet.
func (m *migration) lacksLeaseSet(now time.Time) bool {
	return !m.drains && !m.pinged && !m.to.hasNewer(m) && (m.leaseSetBy.IsZero() || now.Before(m.leaseSetBy))
}

// awaitLeaseSetLocked schedules a ping that lacks a newer LeaseSet, by another frontend if
// that has one.
func (f *frontends) awaitLeaseSetLocked(m *migration, now time.Time) {
	if m.leaseSetBy.IsZero() {
		m.leaseSetBy = now.Add(leaseSetPatience)
	}
	if !now.Before(m.leaseSetBy.Add(leaseSetHere - leaseSetPatience)) {
		if other := f.nextTargetLocked(m, func(c *frontendConn) bool { return c.hasNewer(m) }); other != nil {
			f.retargetLocked(m, other, now)
			return
		}
	}
	f.scheduleLocked(&m.task, now.Add(firstPingAfter))
}

// nextTargetLocked returns the frontend to try after m's, which was of no use: that of the
// next lower rank, and after the lowest the highest again, of those that new peers may
// come to and that fit. Each gets its turn, since i2pd 2.58 sends nothing for two minutes
// after a ping that was not answered. It is nil if there is no other.
func (f *frontends) nextTargetLocked(m *migration, fits func(*frontendConn) bool) *frontendConn {
	var next *frontendConn
	hash := m.peer.hash
	own := m.to.rank(hash)
	for _, c := range f.conns {
		if !c.up() || c == m.to || c.reluctance() > 0 || !fits(c) {
			continue
		}
		// Those below own come first. The differences wrap round for the others.
		if next == nil || own-c.rank(hash) < own-next.rank(hash) {
			next = c
		}
	}
	return next
}

func anyFrontend(*frontendConn) bool { return true }

// retargetLocked has the pings go out by c from now on. The first of them goes alone again.
func (f *frontends) retargetLocked(m *migration, c *frontendConn, now time.Time) {
	due := later(m.task.due, now)
	if m.awaitsStatus {
		due = now
	}
	if m.awaitsStatus || m.pinged {
		m.mayHold(m.to)
	}
	m.to, m.awaitsStatus, m.pinged = c, false, false
	if !m.drains {
		m.peer.conn = c
	}
	f.scheduleLocked(&m.task, due)
}

// scheduleNextLocked schedules the next ping or nudge after one, or the end.
func (f *frontends) scheduleNextLocked(m *migration, now time.Time) {
	m.pings++
	m.task.reserved = false
	wait := pingWait(m.pings, m.peer.roundTrip)
	if m.drains && !m.arrived {
		wait = pingWaitMost + rand.N(drainPingSpread)
	}
	due := now.Add(wait)
	if due.After(m.until) {
		due = m.until
	}
	f.scheduleLocked(&m.task, due)
}

// nudge has the peer's streams that were not heard since then send something, and ends the
// migration if there are none.
func (f *frontends) nudge(m *migration, since time.Time) {
	silent := 0
	if stack := f.host.stack(); stack != nil {
		silent = stack.Nudge(m.peer.hash, since)
	}
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	if m.peer.migration != m || !since.Equal(m.since) { // it is over, or began again
		return
	}
	f.countSilentLocked(m, silent, now)
	switch {
	case m.arrived && silent == 0:
		f.endMigrationLocked(m)
	case m.task.place == 0: // it was not scheduled for another reason
		f.scheduleNextLocked(m, now)
	}
}

// countSilentLocked notes how many of the peer's streams were not heard yet.
func (f *frontends) countSilentLocked(m *migration, silent int, now time.Time) {
	if (silent < m.silent || m.silent < 0 && m.streamHeard) && !m.resumed {
		m.resumed = true
		if !m.drains {
			f.stalls.add(now.Sub(m.lostAt))
		}
	}
	m.silent = silent
}

// pingStatus is told what became of the ping with that ID: nil if the router has sent it.
func (c *frontendConn) pingStatus(id uint32, err error) {
	f := c.frontends
	defer f.host.contain("the status of a ping is ignored")
	f.mu.Lock()
	defer f.mu.Unlock()
	m := f.migrations[id]
	if m == nil || m.to != c || m.arrived || !m.awaitsStatus {
		return
	}
	if err == nil {
		c.pings.Add(1)
	}
	f.pingSentLocked(m, err == nil, time.Now())
}

// pingSentLocked takes what became of a ping. A peer whose frontend is lost is pinged
// through another if the router failed, as when it does not find the LeaseSet, or when the
// pings had time enough: i2pd 2.58 sends just one, which may get lost.
func (f *frontends) pingSentLocked(m *migration, ok bool, now time.Time) {
	m.awaitsStatus, m.pinged, m.everPinged = false, m.pinged || ok, m.everPinged || ok
	f.scheduleNextLocked(m, now)
	if m.drains || ok && m.pings < len(pingWaits) {
		return
	}
	if other := f.nextTargetLocked(m, anyFrontend); other != nil {
		f.retargetLocked(m, other, now)
	}
}

// giveUpLocked ends a migration that was of no use.
func (f *frontends) giveUpLocked(m *migration) {
	switch {
	case !m.arrived:
		f.stalled++
		if m.streams > 0 {
			f.stalls.Unreachable++
		}
	case m.silent > 0:
		f.stalls.Broken++
	}
	f.endMigrationLocked(m)
}

// StallStats say how long streams stood still when the frontend of their remote was lost.
// Each remote that had streams then counts once for each loss.
type StallStats struct {
	// Resumed counts the remotes whose streams went on: one of them at least,
	// since a remote's streams share a session.
	Resumed uint64
	// P50 and Max are from the loss to the first packet of a stream, of the
	// last 100 of those.
	P50, Max time.Duration
	// Unreachable counts remotes that were not heard again in time (5 min): on
	// stock routers those that publish no LeaseSet, or are gone themselves.
	// Broken counts those that were heard again, and a stream of theirs was not.
	Unreachable, Broken uint64
}

// stalls are StallStats with the times that they are made of.
type stalls struct {
	StallStats
	last [100]time.Duration // a ring
}

func (s *stalls) add(stall time.Duration) {
	s.last[s.Resumed%uint64(len(s.last))] = stall
	s.Resumed++
}

func (s *stalls) stats() StallStats {
	if n := min(s.Resumed, uint64(len(s.last))); n > 0 {
		sorted := slices.Sorted(slices.Values(s.last[:n]))
		s.P50, s.Max = sorted[n/2], sorted[n-1]
	}
	return s.StallStats
}
