package ssu2

import (
	"math"
	"net/netip"
	"time"
)

const (
	// maxBurst is how many packets a session sends before the next one is polled.
	maxBurst = 16
	// turnSize is how many bytes a busy session sends before it waits for the bandwidth limit. It is
	// one NTCP2 frame, so that sessions of both transports get similar shares.
	turnSize = 16 << 10
	// Pacing lets a session run pacingSlack ahead, and catch up as much, since timers are coarse.
	pacingSlack = 2 * time.Millisecond
	// Packet numbers are nonces and must not wrap. The margin covers what is sent until the next poll.
	maxPacketNumber = math.MaxUint32 - 1<<16
)

// sender is the sending half of a session.
type sender struct {
	congestion
	nextNumber   int64
	highestAcked int64
	inFlight     list      // by packet number
	lastSent     time.Time // when a chunk was last sent
	timeouts     int       // consecutive timeouts since the last ACK
	overdraft    int       // packets that may exceed the window after a timeout
	backlogged   bool      // the last burst left chunks in the queue
	pacedUntil   time.Time // when the next chunk is due by the congestion window
	limitedUntil time.Time // when the next chunk is due by the bandwidth limit
	unpaidSent   int       // bytes not yet charged to that limit

	awaitingSince time.Time // when we began waiting for a reply, or sent the last probe; zero if no reply is expected
	probes        int
}

// transmit sends one data packet.
func (s *session) transmit(to netip.AddrPort, flags byte, payload []byte) {
	d := s.t.outbox.add(to)
	d.data = s.tx.seal(d.data, header{
		dest:   s.peerID,
		number: uint32(s.nextNumber),
		kind:   typeData,
		flags:  flags,
	}, &s.addr.intro, payload)
	s.nextNumber++
	s.unpaidSent += len(d.data)
	s.bytesSent += uint64(len(d.data))
	s.t.stats.BytesSent += uint64(len(d.data))
	s.t.wakeLocked()
}

// chargeSent charges the sent bytes to the bandwidth limit. ACKs are sent even while the limit
// pauses the session. They are charged after the pause, or they would prolong it indefinitely.
func (s *session) chargeSent(now time.Time) {
	turnOver := s.unpaidSent >= turnSize || (s.unpaidSent > 0 && s.peer.queue.len() == 0)
	if turnOver && !now.Before(s.limitedUntil) {
		s.limitedUntil = s.t.cfg.Out.Reserve(now, s.unpaidSent)
		s.unpaidSent = 0
	}
}

// sendControl sends encoded blocks in one packet, with retransmission.
func (p *peer) sendControl(b []byte) {
	if s := p.current; s.state == established && p.queue.pushControl(b) {
		s.schedule()
	} else {
		s.t.stats.Dropped++
	}
}

func (s *session) windowOpen() bool { return s.inFlight.len < int(s.window) || s.overdraft > 0 }

// sendQueued sends one burst, if the window, pacing and the bandwidth limit allow.
func (s *session) sendQueued(now time.Time) {
	q := &s.peer.queue
	if s != s.peer.current || q.len() == 0 || !s.windowOpen() || (!s.limitedUntil.IsZero() && !s.due(s.limitedUntil, now)) {
		return
	}
	credit := pacingSlack
	if !s.backlogged { // a few messages after a pause need no pacing
		credit = max(credit, minWindow*s.interval())
	}
	if earliest := now.Add(-credit); s.pacedUntil.Before(earliest) {
		s.pacedUntil = earliest
	}
	for n := 0; q.len() > 0 && s.windowOpen(); n++ {
		if s.pacedUntil.Sub(now) > pacingSlack {
			s.due(s.pacedUntil, now)
			break
		}
		if n == maxBurst {
			s.schedule()
			break
		}
		if c := q.pop(); c.expires < now.Unix() {
			s.t.stats.Expired += uint64(c.messages)
			c.free()
		} else {
			s.sendChunk(c, now)
		}
	}
	s.backlogged = q.len() > 0
	if s.inFlight.len > 0 {
		s.due(s.lastSent.Add(s.timeout(s.timeouts)), now)
	}
}

func (s *session) sendChunk(c *chunk, now time.Time) {
	retransmission := !c.sentAt.IsZero()
	if retransmission {
		s.t.counters.Retransmitted++
	} else {
		s.t.stats.MessagesSent += uint64(c.messages)
	}
	c.number = s.nextNumber
	c.sentAt = now
	s.inFlight.push(c)
	s.lastSent = now
	s.pacedUntil = s.pacedUntil.Add(s.interval())
	s.overdraft = max(s.overdraft-1, 0)
	s.expectReply(now)

	var flags byte
	if retransmission || c.control || !s.windowOpen() {
		flags = flagAckNow
	}
	payload := append(s.appendAck(s.t.scratch[:0], maxPayload-c.size), c.bytes()...)
	s.transmit(s.remote, flags, pad(payload, maxPayload))
}

func (s *session) handleAck(data []byte, now time.Time) {
	var buf [2 * maxSpans]span
	spans := parseAck(buf[:0], data)
	if len(spans) == 0 || spans[0].last >= s.nextNumber {
		return
	}
	var prev *chunk
	var newest time.Time
	outstanding := s.inFlight.len
	for c, i := s.inFlight.head, len(spans)-1; c != nil && i >= 0; {
		switch next := c.next; {
		case c.number > spans[i].last:
			i--
		case c.number < spans[i].first:
			prev, c = c, next
		default:
			if c.number > s.highestAcked {
				newest = c.sentAt
			}
			s.onAck(c.sentAt, outstanding)
			s.inFlight.remove(prev).free()
			c = next
		}
	}
	s.highestAcked = max(s.highestAcked, spans[0].last)
	if !newest.IsZero() { // a retransmission has a new number, so the sample is unambiguous
		s.sample(now.Sub(newest), now)
		s.timeouts = 0
	}
}

// detectLoss requeues lost chunks. After a timeout it requeues only the oldest two, because their
// ACK shows which other chunks are missing.
func (s *session) detectLoss(now time.Time) {
	lost := &s.peer.queue.lost
	for c := s.inFlight.head; c != nil && c.number < s.highestAcked && s.due(c.sentAt.Add(s.lossDelay()), now); c = s.inFlight.head {
		s.onLoss(c.sentAt, now)
		lost.push(s.inFlight.remove(nil))
	}
	for s.inFlight.len > 0 && s.due(s.lastSent.Add(s.timeout(s.timeouts)), now) {
		// Old versions of i2pd do not acknowledge control blocks.
		s.timeouts++
		if s.timeouts == 2 && !s.inFlight.tail.control {
			s.collapse(now)
		}
		s.lastSent = now
		s.overdraft = min(2, s.inFlight.len)
		for range s.overdraft {
			lost.push(s.inFlight.remove(nil))
		}
	}
}

// requeue returns all unacknowledged chunks to the peer's queue.
func (s *session) requeue() {
	for s.inFlight.len > 0 {
		s.peer.queue.lost.push(s.inFlight.remove(nil))
	}
}
