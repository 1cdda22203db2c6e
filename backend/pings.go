package backend

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/rtt"
)

// HelloProtocol is the I2CP protocol of the ping ("hello") to a peer whose frontend was
// lost, which is a ping of the streaming protocol: streaming's.
//
// All that such a ping must do is reach the peer's router as the first message of a new
// session, since that brings the LeaseSet of the new frontend's router along, and the
// session to send to. It must not disturb the application. An empty message of an
// experimental protocol number (224) would do the first, but i2pd writes a line at level
// error into the peer's log for each ("Unexpected protocol", libi2pd/Destination.cpp,
// HandleDataMessage), and an empty datagram is a line at level warning ("decompression
// failed"), while SAM cannot carry an empty packet at all. A streaming ping is quiet,
// whatever the application does: every Destination of i2pd has a streaming part that
// answers pings by default (i2p.streaming.answerPings), as has every Java I2P client that
// uses streams; a Java client without drops it with a line at level warning, below its
// default (I2PSessionDemultiplexer).
//
// And the pong is worth more than silence. It completes the handshake of the new session
// at once, even if the application has nothing to say; up to then the new frontend's i2pd
// drops whatever the backend sends to that peer. It also proves that the peer has
// migrated, and ends the pings.
const HelloProtocol = ProtocolStreaming

// A pingToken is random, and known only to us and to the receiver of the ping. Its first
// four bytes are the ping's stream ID (newID), the others its payload; a pong returns both.
type pingToken [4 + 16]byte

func (t *pingToken) id() uint32      { return binary.BigEndian.Uint32(t[:4]) }
func (t *pingToken) setID(id uint32) { binary.BigEndian.PutUint32(t[:4], id) }

// newPingToken makes one whose ID is not 0.
func newPingToken(newID func() uint32) (t pingToken) {
	for t.id() == 0 {
		rand.Read(t[:])
		t.setID(newID())
	}
	return t
}

// ping sends a ping. The token is for those whose pong matters; the others have no payload,
// so that none can be taken for one of them. Only a migration wants to know what became of
// its ping: frontendConn.pingStatus is told.
func (f *frontends) ping(client *sam.PacketClient, to i2p.Destination, why reason, token pingToken) error {
	if client == nil {
		return ErrNoFrontend // lost just now
	}
	origin, err := f.host.self.Load().origin()
	if err != nil {
		return err // counted
	}
	id, payload := token.id(), token[4:]
	if why == toAck || why == toKeepAlive {
		id, payload = cmp.Or(f.host.newID(), 1), nil
	}
	data, err := streaming.AppendPing(nil, origin, id, payload)
	if err != nil {
		f.host.log.Error("cannot sign a ping", "reason", why.String(), "error", err)
		return err
	}
	p := sam.Packet{Peer: to, Protocol: HelloProtocol, Data: data}
	if why == toMigrate {
		p.ID = id
	}
	if err := client.Send(p); err != nil {
		f.host.log.Debug("cannot send a ping", "reason", why.String(), "error", err)
		return err
	}
	return nil
}

// parsePong returns the token of the ping that b answers, if it can be one.
func parsePong(b []byte) (token pingToken, ok bool) {
	id, payload, ok := streaming.ParsePong(b)
	if !ok || len(payload) != len(token)-4 {
		return token, false
	}
	token.setID(id)
	copy(token[4:], payload)
	return token, true
}

// pong takes the answer to a ping that came in by c: only the peer that the ping went to
// can know its token.
func (f *frontends) pong(c *frontendConn, token pingToken) {
	if f.found(c, token) {
		return
	}
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	m := f.migrations[token.id()]
	if m == nil || m.token != token {
		return // a late one, to a ping that was answered before
	}
	t := f.peers
	if t.byHash[m.peer.hash] != m.peer {
		t = f.unverified
	}
	t.touch(m.peer.hash, now, f.removedLocked)
	f.followAndTellLocked(m.peer, c, now)
}

// A search finds the frontend for a peer that raw datagrams are to go to, and that was
// never heard. Raw datagrams that come in do not say who sent them. So it is not known
// which frontend such a peer has come in by, if it has: by another one it could not be
// answered (see routeLocked), and if it has not, i2pd 2.58 sends only the first message
// before something comes back. The peer's pong comes by the right frontend, completes the
// session and proves who it is. From then on it is a peer like others, which keeps its
// frontend and migrates if that is lost.
//
// Datagrams that are sent meanwhile wait, until the pong is overdue. Then they go out as
// they would have, and datagrams that are sent searchAgain later try the next frontend: a
// peer without streams, as some clients on Java I2P, answers no pings.
type search struct {
	peer    *peer
	dest    i2p.Destination
	token   pingToken
	by      *frontendConn
	waiting []sam.Packet
	bytes   int
	task    task
}

const (
	// searchPatience is the shortest wait for a pong, and the wait before any was timed.
	searchPatience = 1500 * time.Millisecond
	// searchAgain is when a peer that did not answer is searched again.
	searchAgain = 20 * time.Second
	// rawRecent is how long a raw datagram that came in counts as the likely question to
	// one that goes out.
	rawRecent = 5 * time.Second
	// maxSearches is how many peers are searched at a time, and the others limit the
	// datagrams that wait for one.
	maxSearches      = 64
	maxSearchPackets = 32
	maxSearchBytes   = 32 << 10
)

// searches are those under way.
type searches struct {
	byHash map[i2p.Hash]*search // while datagrams wait
	byID   map[uint32]*search   // by the ID in the token, while a pong counts
	// rawBy is the frontend that a raw datagram last came in by, at rawAt.
	rawBy *frontendConn
	rawAt time.Time
	// pongs has the times until pongs came, late ones included. They include the router's lookup.
	pongs rtt.Estimator
}

// timeout returns how long datagrams wait for a pong.
func (s *searches) timeout() time.Duration {
	return min(max(s.pongs.Timeout(0), searchPatience), searchAgain/2)
}

// searchFirst takes p if it has to wait until its receiver is found.
func (f *frontends) searchFirst(p *sam.Packet, to i2p.Hash) (taken bool) {
	if p.Options.NoLeaseSet || !f.host.cfg.signs() {
		return false // the peer must not get our LeaseSet, or there is no key to sign a ping
	}
	s, began := f.searchFor(p, to)
	if began { // if this fails, the datagrams go out when the time is over
		_ = f.ping(s.by.client.Load(), s.dest, toFind, s.token)
	}
	return s != nil
}

// searchFor returns the search that p waits for, nil if it need not wait. With began set, the
// caller sends the ping.
func (f *frontends) searchFor(p *sam.Packet, to i2p.Hash) (s *search, began bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s = f.searches.byHash[to]; s == nil {
		receiver := f.needsSearchLocked(to)
		if receiver == nil {
			return nil, false
		}
		s, began = f.newSearchLocked(receiver, p.Peer), true
	}
	if len(s.waiting) >= maxSearchPackets || s.bytes+len(p.Data) > maxSearchBytes {
		f.host.overflow.Add(1)
		return s, began // it is lost, as on a full connection
	}
	kept := *p
	kept.Data = bytes.Clone(p.Data)
	s.waiting, s.bytes = append(s.waiting, kept), s.bytes+len(p.Data)
	return s, began
}

// needsSearchLocked returns the peer to search, and sets its searchedBy. It returns nil if the
// peer's frontend is known, or it was searched not long ago, or no frontend is up.
func (f *frontends) needsSearchLocked(to i2p.Hash) *peer {
	now := time.Now()
	for _, t := range [...]*peerTable{f.peers, f.unverified} {
		if p := t.byHash[to]; p != nil && (p.conn != nil || p.migration != nil) {
			return nil
		}
	}
	p := f.unverified.byHash[to]
	if len(f.searches.byHash) >= maxSearches || p != nil && now.Sub(p.searchedAt) < searchAgain {
		return nil
	}
	if p == nil {
		p = f.unverified.touch(to, now, f.removedLocked)
	}
	c := f.chooseLocked(to, nil)
	if raw := f.searches.rawBy; raw != nil && now.Sub(f.searches.rawAt) < rawRecent && raw.up() {
		c = raw
	}
	if last := p.searchedBy; last != nil && c == last {
		if other := f.chooseLocked(to, last); other != nil {
			c = other
		}
	}
	if c == nil {
		return nil
	}
	p.searchedAt, p.searchedBy = now, c
	return p
}

func (f *frontends) newSearchLocked(p *peer, dest i2p.Destination) *search {
	if p.search != nil { // its time is over too
		f.forgetSearchLocked(p.search)
	}
	s := &search{peer: p, dest: dest, by: p.searchedBy, token: newPingToken(f.host.newID), task: task{reason: toFind, peer: p}}
	p.search = s
	f.searches.byHash[p.hash], f.searches.byID[s.token.id()] = s, s
	f.scheduleLocked(&s.task, p.searchedAt.Add(f.searches.timeout()))
	return s
}

// found handles a pong that answers the ping of a search: the datagrams that waited are sent. It
// reports false for other pongs.
func (f *frontends) found(c *frontendConn, token pingToken) bool {
	s, waiting := f.foundBy(c, token)
	if s == nil {
		return false
	}
	f.sendWaiting(waiting, s.peer.hash)
	return true
}

func (f *frontends) foundBy(c *frontendConn, token pingToken) (*search, []sam.Packet) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.searches.byID[token.id()]
	if s == nil || s.token != token {
		return nil, nil
	}
	f.searches.pongs.Add(time.Since(s.peer.searchedAt))
	f.heardLocked(c, s.peer.hash, datagram.NewSender(s.dest), time.Now())
	waiting := f.endSearchLocked(s)
	f.forgetSearchLocked(s)
	return s, waiting
}

// endSearchLocked has datagrams wait for s no longer, and returns those that have waited.
func (f *frontends) endSearchLocked(s *search) []sam.Packet {
	if f.searches.byHash[s.peer.hash] == s {
		delete(f.searches.byHash, s.peer.hash)
	}
	waiting := s.waiting
	s.waiting = nil
	return waiting
}

// forgetSearchLocked has a pong to s mean nothing any more.
func (f *frontends) forgetSearchLocked(s *search) {
	f.unscheduleLocked(&s.task)
	s.peer.search = nil
	if f.searches.byID[s.token.id()] == s {
		delete(f.searches.byID, s.token.id())
	}
}

// sendWaiting sends datagrams that have waited, by the peer's frontend if that is known now.
func (f *frontends) sendWaiting(waiting []sam.Packet, to i2p.Hash) {
	for _, p := range waiting {
		if err := f.sendDatagramNow(p, to); err != nil {
			f.host.overflow.Add(1)
			f.host.log.Debug("a datagram that waited was not sent", "error", err)
		}
	}
}

// ackAfter is how long the service may take for an answer of its own.
const ackAfter = 50 * time.Millisecond

// ackEvery is how often a peer whose datagrams come in is sent something, if the service
// sends it nothing: own LeaseSets live for 60 to 100 s.
const ackEvery = 20 * time.Second

// ackLocked has p, whose datagram came in just now, hear from us: by an ack, if the service
// does not answer. An ack is a ping. i2pd drops all that a client sends behind the first
// message of a session until something comes back (ECIESX25519AEADRatchetSession.cpp,
// WrapSingleMessage), and its own datagram destinations therefore answer each datagram
// with an empty message (Datagram.cpp, Ack). Over I2CP there are no empty messages. The
// ping also brings the LeaseSet of the router that the peer is with, by which it stays
// there.
//
// Only peers that have signed get acks: else anybody could have us ping others.
func (f *frontends) ackLocked(p *peer, now time.Time) {
	if p.sender == nil || !f.host.cfg.signs() || now.Sub(p.sentAt) < ackEvery || now.Sub(p.ackedAt) < ackEvery {
		return
	}
	p.ackedAt = now
	f.scheduleLocked(&p.ack, now.Add(ackAfter))
}

// A visitor loads a page, reads it, and loads the next. Its router keeps the session with
// the router that answered, and begins another only if it heard nothing for 90 s *and* the
// session is over 120 s old (i2pd ECIESX25519AEADRatchetSession.h, IsInactive,
// CanBeRestarted). If that router's own LeaseSet, which is as new as what the visitor heard
// last, has run out by then, the visitor gets all routers' leases from the netDB, sends to
// one that cannot read the session, and waits for half a minute.
//
// LeaseSets outlive the 90 s, but not the 120 s of a visitor that was silent from the first
// seconds on. One ping closes that gap. It goes to visitors that have fallen silent when
// the session is keepAliveAge old: it brings the router's newest LeaseSet, and counts as
// heard. Where there is a standby router LeaseSets do not outlive the 90 s, and the pings
// go on for keepAliveFor.

const (
	// keepAliveAge is how old a session must be for its 90 s of silence to end after its
	// 120 s, and some for a slow first answer.
	keepAliveAge = 45 * time.Second
	// keepAliveHeard is how old it must have been when the peer was last heard for no ping
	// to be needed: own LeaseSets are renewed every 10 s.
	keepAliveHeard = 40 * time.Second
	// keepAliveFor is how long a silent peer is pinged where one ping is not enough.
	keepAliveFor = 5 * time.Minute
)

// keepAliveLocked has p, which is with its frontend from now on, looked at later.
func (f *frontends) keepAliveLocked(p *peer, now time.Time) {
	if f.peers.byHash[p.hash] != p || !f.host.cfg.signs() {
		return
	}
	p.keepAliveSince, p.keepAlive.reserved = now, false
	f.scheduleLocked(&p.keepAlive, now.Add(keepAliveAge))
}

// keepAliveAgainLocked has p looked at once more, if one ping is not enough.
func (f *frontends) keepAliveAgainLocked(p *peer, now time.Time) {
	f.unscheduleLocked(&p.keepAlive)
	if f.hasStandbyLocked() && now.Sub(p.heard) < keepAliveFor {
		f.keepAliveLocked(p, now)
	}
}

// hasStandbyLocked reports whether there is a frontend with a standby router.
func (f *frontends) hasStandbyLocked() bool {
	return slices.ContainsFunc(f.conns, func(c *frontendConn) bool { return c.standby })
}

// A pingLimiter hands out moments in time that are not closer than a rate, but for a
// short burst after a pause. The zero value begins with a burst.
type pingLimiter struct{ next time.Time }

// pingBurst is how many pings may go out at once after a pause.
const pingBurst = 10

// reserve returns the next free moment, now or later, and takes it.
func (l *pingLimiter) reserve(now time.Time, every time.Duration) time.Time {
	if earliest := now.Add(-(pingBurst - 1) * every); l.next.Before(earliest) {
		l.next = earliest
	}
	at := l.next
	l.next = at.Add(every)
	if at.Before(now) {
		return now
	}
	return at
}
