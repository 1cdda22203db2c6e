package ssu2

import (
	"net/netip"
	"time"

	"github.com/onelease/onelease/i2p/noise"
)

const challengeInterval = 500 * time.Millisecond

// A pathProbe validates a peer's new address. Until validation succeeds, data is sent to the old
// address.
type pathProbe struct {
	to        netip.AddrPort
	challenge uint64
	sentAt    time.Time
	credit    int // bytes received from the address, less those sent to it
}

// checkPath responds to the path challenge in an authenticated packet, and challenges a new source
// address. Only the newest packet can trigger a challenge, because a delayed packet may come from a
// previous address.
func (s *session) checkPath(payload blocks, from netip.AddrPort, newest bool, now time.Time) {
	const overhead = shortHeader + noise.TagSize
	var response []byte
	if challenge := payload.find(blockPathChallenge, 0); challenge != nil {
		response = pad(appendBlock(nil, blockPathResponse, challenge), len(payload))
		if payload.find(blockAddress, 0) == nil { // the peer may see us at another address without reporting it
			s.t.disagreeLocked(s.remote)
		}
	}
	if from == s.remote {
		if response != nil {
			s.transmit(from, 0, response)
		}
		return
	}
	if !newest || FamilyOf(from) != s.addr.family || !s.t.usable(from) {
		return
	}
	if s.path.to != from {
		s.path = pathProbe{to: from, challenge: randomID(), sentAt: s.path.sentAt}
	}
	s.path.credit = min(s.path.credit+overhead+len(payload), 2*maxMTU)
	send := func(payload []byte) bool {
		if s.path.credit < overhead+len(payload) {
			return false
		}
		s.path.credit -= overhead + len(payload)
		s.transmit(from, 0, payload)
		return true
	}
	if now.Sub(s.path.sentAt) >= challengeInterval {
		challenge := appendBlock(timeAndAddress(from), blockPathChallenge, be.AppendUint64(nil, s.path.challenge))
		if !send(pad(challenge, min(s.path.credit-overhead, maxPayload))) {
			return // save the credit for the challenge
		}
		s.path.sentAt = now
	}
	if response != nil {
		send(response)
	}
}

// migrate moves the session to the address that has responded to its challenge.
func (s *session) migrate(response []byte, from netip.AddrPort) {
	if from != s.path.to || len(response) != 8 || be.Uint64(response) != s.path.challenge {
		return
	}
	t := s.t
	if s.incoming { // migration must not evade the limits
		t.listener.count(s.remote, -1)
		defer func() { t.listener.count(s.remote, 1) }()
		if !t.hasRoomLocked(from) {
			t.stats.Refused++
			return
		}
	}
	if from.Addr() != s.remote.Addr() { // a new port alone is the same path (RFC 9000, 9.4)
		s.congestion = newCongestion()
	}
	s.remote = from
	s.path = pathProbe{}
	s.timeouts = 0
	s.ackDue = s.lastReceived
	s.requeue()
	t.counters.Migrated++
}
