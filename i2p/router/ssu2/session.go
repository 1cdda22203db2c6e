package ssu2

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/internal/lru"
	"github.com/onelease/onelease/internal/rate"
)

const (
	// The idle timeout and its jitter are those of i2pd.
	idleTimeout = 165 * time.Second
	idleJitter  = 25 * time.Second
	// A peer that has not replied is probed every probeInterval, and considered dead after
	// deadTimeout.
	probeInterval = 2 * time.Second
	deadTimeout   = 10 * time.Second
	// A closed session retransmits its termination during closingTimeout if packets still arrive.
	closingTimeout = 5 * time.Second
	// maxRetransmits bounds the replies to retransmitted handshake packets, and the retransmissions
	// of a termination.
	maxRetransmits = 8
)

var (
	errIdle    = errors.New("the session was idle")
	errTimeout = errors.New("the peer does not answer")
	errClock   = errors.New("the peer's clock is more than a minute off")
)

// A terminatedError is the reason that a peer gave for closing or refusing a session.
type terminatedError byte

func (e terminatedError) Error() string {
	return fmt.Sprintf("the peer terminated the session with reason %d", byte(e))
}

// A peer is a connected router. Messages belong to it rather than to a session, so that none is lost
// or delivered twice when a session is replaced.
type peer struct {
	// We send on current, the newest session. The previous one is only read. After a simultaneous
	// open the two sides may disagree on which is newer, so closing it could close both.
	current, previous *session

	used       bool // the peer has carried a message, or has served as an introducer
	queue      queue
	reassembly reassembly
	delivered  lru.Cache[uint64, struct{}]
	forwarded  []forwardedInfo
	requests   rate.Bucket // limits the blocks that require a signature check
}

// A state is the phase of a session. Incoming sessions start as established.
//
//	confirming -> established -> closing -> forgotten
//	     \________________________^
type state int

const (
	confirming state = iota // Session Confirmed is not acknowledged yet
	established
	closing
	forgotten
)

// A session is the data phase of a connection.
type session struct {
	t           *Transport
	peer        *peer // set once established
	info        *i2p.RouterInfo
	addr        *address // our parsed view of the peer's address in info
	remote      netip.AddrPort
	id, peerID  uint64
	tx, rx      direction
	incoming    bool
	introduced  bool // we dialed it through an introducer
	createdAt   time.Time
	idleTimeout time.Duration

	state         state
	confirmResult chan error          // receives the outcome of confirming
	confirmedTag  [noise.TagSize]byte // recognizes a retransmitted Session Confirmed
	reason        byte                // why we closed it
	closedAt      time.Time
	retransmits   int

	scheduled bool // it is in Transport.ready
	timer     *time.Timer
	timerDue  time.Time // zero if the timer is not running

	sender
	receiver
	path pathProbe

	observed        netip.AddrPort // our address as the peer sees it
	tag             uint32         // relay tag: from us if incoming, else from the peer
	introducerUntil time.Time      // end of the peer's term as our introducer
	keepAliveDue    time.Time      // time of the next keep-alive

	bytesReceived, bytesSent uint64
}

func (t *Transport) newSessionLocked(ri *i2p.RouterInfo, a *address, remote netip.AddrPort, id, peerID uint64, now time.Time) *session {
	s := &session{
		t:             t,
		info:          ri,
		addr:          a,
		remote:        remote,
		id:            id,
		peerID:        peerID,
		createdAt:     now,
		idleTimeout:   idleTimeout + rand.N(idleJitter),
		confirmResult: make(chan error, 1),
		sender:        sender{congestion: newCongestion(), highestAcked: -1},
		receiver:      receiver{lastReceived: now},
	}
	t.sessions[id] = s
	return s
}

// establish makes s the current session of its peer.
func (s *session) establish() {
	t := s.t
	hash := s.info.Hash()
	p := t.peers[hash]
	if p == nil {
		p = &peer{reassembly: reassembly{budget: &t.reassembly}}
		p.delivered.Size = deliveredMemory
		p.delivered.MaxAge = reassemblyTimeout
		t.peers[hash] = p
	} else {
		if p.previous != nil {
			p.previous.close(reasonReplaced, nil)
		}
		p.current.requeue()
	}
	p.current, p.previous = s, p.current
	s.peer = p
	s.state = established
	s.confirmResult <- nil
	if a := t.attempts[hash]; a != nil {
		a.connected()
	}
	s.schedule()
}

// close sends a termination and detaches the session from its peer.
func (s *session) close(reason byte, cause error) {
	if s.state >= closing {
		return
	}
	t := s.t
	p := s.peer
	s.state = closing
	s.reason = reason
	s.closedAt = time.Now()
	s.retransmits = 0
	if cause != terminatedError(reasonReceived) {
		s.sendTermination()
	}
	if reason != reasonReceived {
		// After a single termination, i2pd keeps sending messages into the session for up to 30 s.
		s.sendTermination()
	}
	s.schedule()
	t.contacted.Put(s.remote.Addr(), s.closedAt)
	if t.helper.tags[s.tag] == s {
		delete(t.helper.tags, s.tag)
	}
	if !s.introducerUntil.IsZero() {
		t.surveys[s.addr.family].wake.notify()
	}
	if p == nil {
		s.confirmResult <- cause
		return
	}
	s.requeue()
	switch {
	case s == p.previous:
		p.previous = nil
	case p.previous != nil && (cause == terminatedError(reasonReplaced) || cause == terminatedError(reasonIdle) || cause == errIdle):
		p.current, p.previous = p.previous, nil
		p.current.schedule()
	default:
		if p.previous != nil {
			p.previous.close(reasonNormal, nil)
		}
		for c := p.queue.pop(); c != nil; c = p.queue.pop() {
			t.stats.Dropped += uint64(c.messages)
			c.free()
		}
		p.reassembly.clear()
		hash := s.info.Hash()
		delete(t.peers, hash)
		t.callLocked(func() { t.cfg.Closed(hash, cause) })
	}
}

func (s *session) sendTermination() {
	payload := appendTermination(s.history.appendAck(nil, maxPayload), s.packetsReceived, s.reason)
	s.transmit(s.remote, 0, pad(payload, maxPayload))
}

// forget removes a closed session.
func (s *session) forget() {
	s.state = forgotten
	delete(s.t.sessions, s.id)
	if s.incoming {
		s.t.listener.count(s.remote, -1)
	}
	if s.timer != nil {
		s.timer.Stop()
	}
}

// schedule makes the next flush poll the session.
func (s *session) schedule() {
	if !s.scheduled {
		s.scheduled = true
		s.t.ready = append(s.t.ready, s)
		s.t.wakeLocked()
	}
}

// due reports whether a deadline has passed. If not, the session is polled again by then. The zero
// deadline never passes.
func (s *session) due(deadline, now time.Time) bool {
	switch {
	case deadline.IsZero():
	case !now.Before(deadline):
		return true
	case s.timer == nil:
		s.timerDue = deadline
		s.timer = time.AfterFunc(deadline.Sub(now), func() {
			s.t.mu.Lock()
			defer s.t.mu.Unlock()
			s.timerDue = time.Time{}
			s.schedule()
		})
	case s.timerDue.IsZero() || deadline.Before(s.timerDue): // an early poll is cheaper than moving the timer for each packet
		s.timerDue = deadline
		s.timer.Reset(deadline.Sub(now))
	}
	return false
}

// poll performs the work that is due, and sets the timer for the rest.
func (s *session) poll(now time.Time) {
	s.scheduled = false
	if s.state == closing && s.due(s.closedAt.Add(closingTimeout), now) {
		s.forget()
	}
	if s.state != established {
		return
	}
	s.detectLoss(now)
	s.sendQueued(now)
	if s.due(s.ackDue, now) {
		s.transmit(s.remote, 0, pad(s.appendAck(s.t.scratch[:0], maxPayload), maxPayload))
	}
	s.due(s.peer.reassembly.expire(now), now)
	s.checkLiveness(now)
	s.chargeSent(now)
}

// checkLiveness sends keep-alives and probes, and closes a session that is idle or dead.
func (s *session) checkLiveness(now time.Time) {
	for now.Before(s.introducerUntil) && s.due(s.keepAliveDue, now) {
		s.keepAliveDue = now.Add(keepAliveInterval + rand.N(keepAliveJitter))
		s.transmit(s.remote, flagAckNow, pad(nil, maxPadding))
		s.expectReply(now)
	}
	switch {
	case s.nextNumber > maxPacketNumber:
		s.close(reasonNormal, errors.New("the session has used up its packet numbers"))
	case s.awaitingSince.IsZero():
		if s.due(s.lastReceived.Add(s.idleTimeout), now) {
			s.close(reasonIdle, errIdle)
		}
	// Counting probes rather than time keeps a stall of this process from closing all sessions.
	case s.due(s.awaitingSince.Add(probeInterval), now):
		s.probes++
		if s.probes >= int(deadTimeout/probeInterval) {
			s.close(reasonTimeout, errTimeout)
			return
		}
		// Old versions of i2pd acknowledge only messages, but all routers respond to a challenge.
		s.transmit(s.remote, flagAckNow, pad(appendBlock(nil, blockPathChallenge, be.AppendUint64(nil, randomID())), maxPayload))
		s.awaitingSince = now
		s.due(now.Add(probeInterval), now)
	}
}

func (s *session) expectReply(now time.Time) {
	if s.awaitingSince.IsZero() {
		s.awaitingSince = now
		s.probes = 0
	}
}
