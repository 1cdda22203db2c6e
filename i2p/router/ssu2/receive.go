package ssu2

import (
	"net/netip"
	"time"

	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/i2p/router/i2np"
)

const (
	// ackThreshold is the number of unacknowledged packets at which an ACK is sent without delay.
	ackThreshold = 8
	// deliveredMemory is the minimum number of messages that the duplicate filter of a peer covers.
	deliveredMemory = 4096
	// receiveCredit is how many bytes a session may be ahead of the bandwidth limit, like the receive
	// buffer of a TCP connection. Further packets are dropped, which slows their sender.
	receiveCredit = 64 << 10
)

// receiver is the receiving half of a session.
type receiver struct {
	history         history
	packetsReceived uint64
	lastReceived    time.Time
	unacked         int
	ackDue          time.Time // zero if no ACK is owed
	throttledUntil  time.Time // the session is over the bandwidth limit until this time
	unpaidReceived  int       // bytes not yet charged to that limit
}

func tagOf(p []byte) [noise.TagSize]byte { return [noise.TagSize]byte(p[len(p)-noise.TagSize:]) }

// receive handles a packet with the session's connection ID, and reports whether it was valid.
func (s *session) receive(p []byte, from netip.AddrPort, now time.Time) bool {
	h, payload, ok := s.rx.open(p, s.id)
	if !ok {
		if !s.incoming || from != s.remote || tagOf(p) != s.confirmedTag || s.retransmits >= maxRetransmits {
			return false
		}
		s.retransmits++ // our ACK of Session Confirmed was lost
		s.ackDue = now
		s.schedule()
		return true
	}
	number := int64(h.number)
	highest := s.history.highest()
	if s.history.has(number) {
		s.t.counters.Duplicate++
		return true
	}
	termination := payload.find(blockTermination, terminationSize)
	switch {
	case s.state == closing:
		if termination == nil && s.retransmits < maxRetransmits {
			s.retransmits++
			s.sendTermination()
		}
		return true
	case s.state == confirming && termination != nil:
		s.t.stats.Rejected++
		s.close(reasonReceived, terminatedError(termination[terminationSize-1]))
		return true
	case s.state == confirming:
		s.t.stats.Connected++
		if s.introduced {
			s.t.counters.Introduced++
		}
		if elapsed := now.Sub(s.createdAt); elapsed < resendInterval {
			s.sample(elapsed, now)
		}
		s.establish()
	}
	s.lastReceived = now
	s.awaitingSince = time.Time{}
	s.bytesReceived += uint64(len(p))
	s.schedule()
	if !s.chargeReceived(len(p), now) && termination == nil {
		s.t.counters.Throttled++
		s.handleAck(payload.find(blockAck, 0), now)
		return true
	}
	s.history.add(number)
	s.packetsReceived++

	if urgent := h.flags&flagAckNow != 0; s.handleBlocks(payload, from, now) || urgent {
		s.unacked++
		if urgent || s.unacked >= ackThreshold || number != highest+1 {
			s.ackDue = now
		} else if s.ackDue.IsZero() {
			s.ackDue = now.Add(s.ackDelay())
		}
	}
	if termination != nil {
		s.close(reasonReceived, terminatedError(termination[terminationSize-1]))
	} else {
		s.checkPath(payload, from, number > highest, now)
	}
	return true
}

// chargeReceived charges a packet to the bandwidth limit, or reports false if the packet exceeds
// the limit.
func (s *session) chargeReceived(size int, now time.Time) bool {
	if !now.Before(s.throttledUntil) {
		s.throttledUntil = s.t.cfg.In.Reserve(now, s.unpaidReceived+size)
		s.unpaidReceived = 0
		return true
	}
	if s.unpaidReceived+size > receiveCredit {
		return false
	}
	s.unpaidReceived += size
	return true
}

// appendAck appends an ACK block of at most room bytes. If the block may have been truncated, the
// ACK stays due.
func (s *session) appendAck(b []byte, room int) []byte {
	start := len(b)
	if b = s.history.appendAck(b, room); len(b)-start+2 <= room || len(s.history.spans) == 1 {
		s.unacked = 0
		s.ackDue = time.Time{}
	}
	return b
}

// handleBlocks handles the blocks of a packet, and reports whether the packet must be acknowledged.
func (s *session) handleBlocks(payload blocks, from netip.AddrPort, now time.Time) (needsAck bool) {
	for kind, data := range payload.all {
		switch kind {
		case blockAck:
			s.handleAck(data, now)
			continue
		case blockAddress:
			s.observed = parseEndpoint(data)
			s.t.observedLocked(s.remote, s.observed)
			continue
		case blockPadding, blockDateTime, blockTermination:
			continue
		case blockMessage:
			s.deliver(data)
		case blockFirstFragment:
			if len(data) >= messageHeader {
				s.reassemble(be.Uint32(data[1:]), fragment{data: data}, now)
			}
		case blockNextFragment:
			if len(data) >= fragmentHeader && data[0]>>1 > 0 {
				s.reassemble(be.Uint32(data[1:]), fragment{int(data[0] >> 1), data[0]&1 != 0, data[fragmentHeader:]}, now)
			}
		case blockNewToken:
			s.t.saveTokenLocked(s.remote, data)
		case blockTag:
			if len(data) >= 4 && !s.incoming && s.tag == 0 {
				s.tag = be.Uint32(data)
			}
		case blockPathResponse:
			s.migrate(data, from)
		case blockRouterInfo, blockTagRequest, blockRelayRequest, blockRelayIntro, blockRelayResponse, blockPeerTest:
			if !s.peer.requests.Allow(now, perSecond(peerRequestRate)) || !s.handleControl(kind, data) {
				s.t.counters.Declined++
			}
		}
		needsAck = true
	}
	return needsAck
}

func (s *session) reassemble(id uint32, f fragment, now time.Time) {
	if message := s.peer.reassembly.add(id, f, now); message != nil {
		s.deliver(message)
	}
}

// deliver passes a message on, unless it is a retransmission of one that has arrived.
func (s *session) deliver(data []byte) {
	m, err := i2np.ParseShort(data)
	if err != nil {
		s.t.counters.Invalid++
		return
	}
	identity := be.Uint64(data[1:]) ^ uint64(m.Type)<<24 // ID, expiration and type
	if _, duplicate := s.peer.delivered.Get(identity); duplicate {
		s.t.counters.Duplicate++
		return
	}
	s.peer.delivered.Put(identity, struct{}{})
	if m.Type == i2np.TypeDatabaseStore {
		s.peer.noteStore(m.Body)
	} else { // a store may be part of session setup or of a peer test, so it does not count as use
		s.peer.used = true
	}
	s.t.stats.MessagesReceived++
	s.t.inbox = append(s.t.inbox, delivery{s.info.Hash(), m})
}
