package backend

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
)

// A peer is a Destination that packets came from, or are to go to. All but hash is
// guarded by frontends.mu.
type peer struct {
	hash i2p.Hash
	// sender has the peer's Destination. It is nil while only the hash is known; once
	// set it does not change.
	sender *datagram.Sender
	heard  time.Time
	// conn is the frontend that the peer's packets last came in by, or that it
	// migrates to; nil if there is none.
	conn *frontendConn
	// joined is when the first packet came in by conn; zero if none did. The peer's
	// session with the router there is as old, or older.
	joined time.Time
	// arrived is joined, or when the peer returned after a long silence; followed is when its last
	// packet came in by conn.
	arrived, followed time.Time
	// youngUntil is until when that session is surely too young for another router to
	// take its place. It is zero if the session may be older than joined: when the
	// frontend was not up for long by then, the peer may have had it before. That is
	// ruled out if the peer came from another frontend, or was pinged since the loss.
	youngUntil time.Time
	migration  *migration // nil unless the peer has to change frontends
	// roundTrip is that of its streams when its frontend was last lost or drained; 0 if unknown.
	roundTrip time.Duration
	// leftUntil is until when packets do not count that still come in by the draining
	// frontend that the peer has left.
	leftUntil time.Time

	// addr is the address of the peer's last datagram, kept so that the next one from
	// the same port needs no other.
	addr *Addr
	// sentAt is when a datagram was last sent to the peer, ackedAt when an ack was due.
	sentAt, ackedAt time.Time
	ack             task
	// search is the last one. It was at searchedAt, through searchedBy.
	search     *search
	searchedAt time.Time
	searchedBy *frontendConn
	// keepAlive is due when the session is keepAliveAge old, counted from keepAliveSince.
	keepAlive      task
	keepAliveSince time.Time
	// leaseSetAt is when a LeaseSet last went to the peer though its sender wanted
	// none sent, and leaseSetBy the frontend: see needsLeaseSetLocked.
	leaseSetAt time.Time
	leaseSetBy *frontendConn

	older, newer *peer // neighbours in the order of heard
}

// A peerTable holds a bounded number of peers in the order in which they were heard.
type peerTable struct {
	limit  int
	byHash map[i2p.Hash]*peer
	ends   peer // sentinel of the ring: newer is the oldest peer, older the newest
}

func newPeerTable(limit int) *peerTable {
	t := &peerTable{limit: limit, byHash: make(map[i2p.Hash]*peer)}
	t.ends.older, t.ends.newer = &t.ends, &t.ends
	return t
}

// touch returns the peer with that hash as the one that was heard last. A new one may
// evict the oldest, for which removed is called.
func (t *peerTable) touch(hash i2p.Hash, now time.Time, removed func(*peer)) *peer {
	p := t.byHash[hash]
	if p != nil {
		p.unlink()
	} else {
		for len(t.byHash) >= t.limit {
			t.remove(t.ends.newer, removed)
		}
		p = &peer{hash: hash}
		p.ack = task{reason: toAck, peer: p}
		p.keepAlive = task{reason: toKeepAlive, peer: p}
		t.byHash[hash] = p
	}
	p.heard = now
	p.older, p.newer = t.ends.older, &t.ends
	p.older.newer, p.newer.older = p, p
	return p
}

// unheardSince returns the peers that were not heard since then.
func (t *peerTable) unheardSince(since time.Time) []*peer {
	var all []*peer
	for p := t.ends.newer; p != &t.ends && p.heard.Before(since); p = p.newer {
		all = append(all, p)
	}
	return all
}

// each calls do for all peers, the one heard last first.
func (t *peerTable) each(do func(*peer)) {
	for p := t.ends.older; p != &t.ends; p = p.older {
		do(p)
	}
}

func (t *peerTable) remove(p *peer, removed func(*peer)) {
	p.unlink()
	delete(t.byHash, p.hash)
	removed(p)
}

func (p *peer) unlink() { p.older.newer, p.newer.older = p.newer, p.older }

// heardStream notes through which frontend a packet of a stream came. The first one
// after a loss has the peer's other streams looked after at once.
func (f *frontends) heardStream(from *streaming.Remote, via any) {
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.heardLocked(via.(*frontendConn), from.Hash, from, now)
	if m := p.migration; m != nil && m.arrived && !m.drains && !m.streamHeard {
		m.streamHeard = true
		f.scheduleLocked(&m.task, now)
	}
}

// heardDatagram notes through which frontend a datagram came, and returns the address of
// its sender.
func (f *frontends) heardDatagram(via any, from i2p.Hash, sender *datagram.Sender, port uint16) *Addr {
	now := time.Now()
	c := via.(*frontendConn)
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.heardLocked(c, from, sender, now)
	if p.addr == nil || p.addr.Port != port || (p.addr.Destination.IsZero() && p.sender != nil) {
		p.addr = newAddr(from, p.sender, port)
	}
	if sender != nil {
		f.ackLocked(p, now)
	}
	return p.addr
}

// heardRaw notes through which frontend a raw datagram came: see search.
func (f *frontends) heardRaw(via any) {
	f.mu.Lock()
	f.searches.rawBy, f.searches.rawAt = via.(*frontendConn), time.Now()
	f.mu.Unlock()
}

// heardLocked notes that a packet of a peer came in by c. The sender is nil if the packet
// only claims to be from that hash.
func (f *frontends) heardLocked(c *frontendConn, from i2p.Hash, sender *datagram.Sender, now time.Time) *peer {
	if sender == nil {
		p := f.unverified.touch(from, now, f.removedLocked)
		f.followLocked(p, c, now)
		return p
	}
	p := f.peers.touch(from, now, f.removedLocked)
	if p.sender == nil {
		p.sender = sender
	}
	f.followAndTellLocked(p, c, now)
	return p
}

// followLocked makes c the frontend of a peer whose packet came in by it, unless the peer
// has just left c or stays where it is, or c was lost while the packet was on its way
// through here.
func (f *frontends) followLocked(p *peer, c *frontendConn, now time.Time) {
	if !c.up() || (c.draining && now.Before(p.leftUntil)) || p.staysLocked(c, now) {
		return
	}
	from, pinged := p.conn, false
	if p.migration != nil {
		from, pinged = p.migration.from, p.migration.everPinged
		f.advanceLocked(p, c, now)
	}
	if from != nil && from != c {
		f.moved++
	}
	if p.conn != c || p.joined.IsZero() || now.Sub(p.followed) > returnSilence {
		p.arrived = now
	}
	p.followed = now
	if p.conn != c || p.joined.IsZero() {
		p.joined, p.youngUntil = now, time.Time{}
		if pinged || from != nil && from != c || now.Sub(c.since) > sessionAge {
			p.youngUntil = now.Add(sessionAge)
		}
		f.keepAliveLocked(p, now)
	}
	p.conn = c
	if c.draining && p.migration == nil && p.sender != nil && f.host.cfg.signs() {
		f.migrateDrainingLocked(p, now)
	}
}

// settleTime is how long a peer that came to a frontend is answered through it, even if
// packets come in by others. A peer that begins several streams at once begins a session
// for each, maybe with several routers. It replaces those that are not answered by the
// one that is (i2pd Streaming.cpp, SendPackets: IsReadyToSend); a second one that is
// answered is kept by its stream for good, and no ping can replace it.
const settleTime = 10 * time.Second

// returnSilence is the silence after which a peer settles again, even with the same frontend: i2pd
// begins new sessions after 90 s without a message.
const returnSilence = time.Minute

// staysLocked reports whether p keeps its frontend though a packet came in by c.
func (p *peer) staysLocked(c *frontendConn, now time.Time) bool {
	migrates := p.migration != nil && !p.migration.arrived
	return !migrates && p.conn != nil && p.conn != c && p.conn.up() && !p.conn.draining &&
		!p.joined.IsZero() && now.Sub(p.arrived) < settleTime
}

// removedLocked ends what is under way for a peer that left its table. A search goes on: it
// has datagrams to send.
func (f *frontends) removedLocked(p *peer) {
	if p.migration != nil {
		f.endMigrationLocked(p.migration)
	}
	f.unscheduleLocked(&p.ack)
	f.unscheduleLocked(&p.keepAlive)
}

// sender returns the Destination that is remembered for a hash, or nil. With verified set
// it is one that has signed.
func (f *frontends) sender(hash i2p.Hash, verified bool) *datagram.Sender {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p := f.peers.byHash[hash]; p != nil && p.sender != nil {
		return p.sender
	}
	if p := f.unverified.byHash[hash]; p != nil && !verified {
		return p.sender
	}
	return nil
}

// remember notes a Destination that was looked up.
func (f *frontends) remember(sender *datagram.Sender) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.unverified.touch(sender.Hash, time.Now(), f.removedLocked)
	if p.sender == nil {
		p.sender = sender
	}
}

// errMigrating says that a packet of a stream is not sent, since it would come before the
// first ping of a migration.
var errMigrating = errors.New("the peer changes frontends and gets a ping first")

// sendStream sends through the frontend that the peer was heard by last.
func (f *frontends) sendStream(to *streaming.Remote, fromPort, toPort uint16, packet []byte) error {
	c, blocked := f.streamRoute(to.Hash)
	if blocked {
		return errMigrating
	}
	return c.send(sam.Packet{
		Peer: to.Destination, FromPort: fromPort, ToPort: toPort, Protocol: ProtocolStreaming, Data: packet,
	})
}

func (f *frontends) streamRoute(to i2p.Hash) (c *frontendConn, blocked bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := f.migrationLocked(to)
	return f.routeLocked(to), m != nil && m.blocksStreams()
}

// sendDatagram sends p at once, unless its receiver has to be searched first.
func (f *frontends) sendDatagram(p sam.Packet, to i2p.Hash) error {
	if kind := Kind(p.Protocol); kind != Datagram && kind != Datagram2 && f.searchFirst(&p, to) {
		return nil
	}
	return f.sendDatagramNow(p, to)
}

func (f *frontends) sendDatagramNow(p sam.Packet, to i2p.Hash) error {
	c := f.datagramRoute(&p, to)
	return c.send(p)
}

// datagramRoute returns the frontend for p, nil if there is none now. It has p bring a
// LeaseSet along if the receiver needs one.
func (f *frontends) datagramRoute(p *sam.Packet, to i2p.Hash) *frontendConn {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.routeLocked(to)
	if m := f.migrationLocked(to); m != nil && m.blocksDatagrams() {
		c = nil
	}
	if receiver := f.peers.byHash[to]; receiver != nil {
		receiver.sentAt = time.Now()
	}
	if p.Options.NoLeaseSet {
		p.Options.NoLeaseSet = !f.needsLeaseSetLocked(to, c)
	}
	return c
}

// leaseSetEvery is how often a LeaseSet goes to a peer that is in touch, though the
// sender of the datagram wanted none sent. Own LeaseSets live for 60 to 100 s.
const leaseSetEvery = 20 * time.Second

// needsLeaseSetLocked reports whether a message to a peer brings our LeaseSet though its
// sender wants none sent. A peer that was never heard needs none, and may be one that
// must not know us. One that was heard keeps to its router by that router's own LeaseSet,
// which lives for a minute or so: without the next one it would take another router's
// lease, and what it sends would be lost.
func (f *frontends) needsLeaseSetLocked(hash i2p.Hash, c *frontendConn) bool {
	for _, t := range [...]*peerTable{f.peers, f.unverified} {
		p := t.byHash[hash]
		if p == nil || p.conn == nil {
			continue
		}
		now := time.Now()
		if p.migration == nil && p.leaseSetBy == c && now.Sub(p.leaseSetAt) < leaseSetEvery {
			return false
		}
		p.leaseSetAt, p.leaseSetBy = now, c
		return true
	}
	return false
}

// routeLocked returns the frontend for packets to a peer: the one that its own last came
// in by, once it has settled (see settleTime). Only the router there can read what the
// peer sends to the session that they share, and an answer from another router would
// break that.
func (f *frontends) routeLocked(hash i2p.Hash) *frontendConn {
	for _, t := range [...]*peerTable{f.peers, f.unverified} {
		if p := t.byHash[hash]; p != nil && p.conn != nil {
			return p.conn // if it is not up, migrateFromLost is about to move p
		}
	}
	return f.chooseLocked(hash, nil)
}

// chooseLocked returns the frontend for a peer that was not heard: of those that are up,
// but for one to leave out, the one of highest rank (rendezvous hashing). One that drains
// is taken only if all do, and one with a standby router only if there is no other. That
// spreads peers evenly, and moves no more of them than it must when a frontend comes or
// goes. And it sends all packets to one peer through one router until the peer answers;
// round robin would begin a session in each router, and tear the peer between them.
func (f *frontends) chooseLocked(hash i2p.Hash, not *frontendConn) *frontendConn {
	var best *frontendConn
	var highest uint64
	for _, c := range f.conns {
		if !c.up() || c == not || (best != nil && c.reluctance() > best.reluctance()) {
			continue
		}
		rank := c.rank(hash)
		if best == nil || rank > highest || c.reluctance() < best.reluctance() {
			best, highest = c, rank
		}
	}
	return best
}

// reluctance is lower for frontends that are to be chosen before others, and 0 for those
// that new peers may always come to.
func (c *frontendConn) reluctance() int {
	switch {
	case c.standby:
		return 2
	case c.draining:
		return 1
	}
	return 0
}

// rank mixes the frontend's seed with a hash, which is random already; the finishing
// steps are those of splitmix64.
func (c *frontendConn) rank(hash i2p.Hash) uint64 {
	x := binary.BigEndian.Uint64(hash[:]) ^ c.seed
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// forgetEvery is how often idle peers are removed. One that is overdue does no harm.
func (f *frontends) forgetEvery() time.Duration {
	return max(f.host.cfg.RemoteIdle/10, time.Millisecond)
}

// forgetIdle removes the peers of t that were not heard for Config.RemoteIdle. One with a
// stream, even an idle one, counts as heard. The Stack is asked without the lock.
func (f *frontends) forgetIdle(t *peerTable, now time.Time) {
	defer f.host.contain("peers that were not heard for long are remembered")
	since := now.Add(-f.host.cfg.RemoteIdle)
	f.mu.Lock()
	idle := t.unheardSince(since)
	f.mu.Unlock()
	stack := f.host.stack()
	for _, p := range idle {
		f.forgetOne(t, p, since, now, stack != nil && stack.Streams(p.hash) > 0)
	}
}

// forgetOne removes p, or keeps it as if it was heard now.
func (f *frontends) forgetOne(t *peerTable, p *peer, since, now time.Time, keep bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case t.byHash[p.hash] != p || !p.heard.Before(since): // gone, or heard meanwhile
	case keep:
		t.touch(p.hash, now, f.removedLocked)
	default:
		t.remove(p, f.removedLocked)
	}
}
