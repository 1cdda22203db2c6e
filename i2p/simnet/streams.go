package simnet

import (
	"maps"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/streaming"
)

// streamIdleTimeout is how long the path of an idle stream is kept.
const streamIdleTimeout = 30 * minute

// A streamPath is the session and the lease that i2pd keeps for one stream (i2pd Streaming.h,
// Stream; comments name its fields).
type streamPath struct {
	owner          *destination
	to             i2p.Hash
	dialled        bool          // not m_IsIncoming
	leaseSet       *peerLeaseSet // m_RemoteLeaseSet
	session        *ratchet      // m_RoutingSession
	lease          *peerLease    // m_CurrentRemoteLease
	hasSent        bool          // m_CurrentOutboundTunnel is set
	shareOnAck     bool          // m_IsFirstACK: the next ack makes the lease the session's
	nextLease      *peerLease    // m_NextRemoteLease, while that replaces lease
	leaseChangedAt time.Time     // m_RemoteLeaseChangeTime
	failed         bool          // the stream failed because there was no LeaseSet
	usedAt         time.Time

	// These fields track sent packets: the highest sequence number, the highest acked number (-1 if
	// none), when the wait for the next ack began, and how many leases were abandoned since then.
	highestSent, highestAcked int64
	waitingSince              time.Time
	reselections              int

	// These fields track received packets: the last in-order sequence number, the last duplicate
	// (-1 if none), and the numbers received after a gap.
	lastInOrder, lastDuplicate int64
	outOfOrder                 map[int64]bool
}

// A streamPacket is one packet of a stream.
type streamPacket struct {
	seq        int64 // -1 for a plain ack
	initialSYN bool  // the first SYN
	payload    []byte
}

func newStreamPacket(p *streaming.Packet, payload []byte) streamPacket {
	syn := p.Flags&streaming.FlagSync != 0
	s := streamPacket{seq: int64(p.Seq), initialSYN: syn && p.SendID == 0, payload: payload}
	if p.Seq == 0 && !syn {
		s.seq = -1
	}
	return s
}

// streamLocked returns the path of the stream with the client's ID.
func (d *destination) streamLocked(to i2p.Hash, id uint32, p streamPacket) *streamPath {
	s := d.streams[id]
	if s == nil {
		s = &streamPath{
			owner:         d,
			to:            to,
			dialled:       p.initialSYN,
			shareOnAck:    true,
			highestSent:   -1,
			highestAcked:  -1,
			lastInOrder:   -1,
			lastDuplicate: -1,
			outOfOrder:    map[int64]bool{},
		}
		if !p.initialSYN {
			s.lastInOrder = 0 // the other side's SYN
		}
		d.streams[id] = s
	}
	s.usedAt = time.Now()
	return s
}

// sendStreamLocked sends a packet of the stream with that ID. The SYN of a dialled stream waits
// for the LeaseSet, as with SAM's STREAM CONNECT (i2pd SAM.cpp, ProcessStreamConnect).
func (d *destination) sendStreamLocked(to i2p.Hash, id uint32, p streamPacket) {
	d.net.countLocked(d.router, func(s *Stats) { s.Sent++ })
	s := d.streamLocked(to, id, p)
	if s.leaseSet == nil {
		s.leaseSet = d.findLeaseSetLocked(to)
	}
	if s.leaseSet != nil || !p.initialSYN {
		s.sendLocked(p)
		return
	}
	d.lookupLocked(to, func([]byte) {
		s.leaseSet = d.leaseSets[to]
		s.sendLocked(p)
	})
}

// sendLocked sends one packet (i2pd Streaming.cpp, SendPackets).
func (s *streamPath) sendLocked(p streamPacket) {
	d := s.owner
	s.noteSentLocked(p)
	if s.leaseSet == nil {
		s.reselectLocked(false)
	}
	if s.leaseSet == nil || s.failed {
		d.net.countLossLocked(d.router, LostNoLeaseSet)
		return
	}
	if s.session == nil || s.session.terminated || s.session.state == ratchetNewSent {
		s.session = d.ratchetForLocked(s.leaseSet)
	}
	if !s.hasSent {
		if lease := s.session.currentPath(); lease != nil {
			s.lease = lease
		}
	}
	lease := s.leaseLocked()
	if lease == nil || time.Now().After(lease.end.Add(d.profile().Leases.Grace)) {
		s.session.path = path{}
		d.net.countLossLocked(d.router, LostNoLease)
		return
	}
	s.hasSent = true
	d.dispatchLocked(s.session.wrapLocked(p.payload), lease)
}

// noteSentLocked chooses another lease for a retransmission that has waited long enough, and a new
// path for an ack if the owner's LeaseSet is not acknowledged (i2pd Streaming.cpp,
// HandleResendTimer or ResendPacket, and HandleAckSendTimer).
func (s *streamPath) noteSentLocked(p streamPacket) {
	switch {
	case p.seq < 0:
		if r := s.session; r != nil && r.leaseSetState == leaseSetSubmitted &&
			time.Since(r.leaseSetSent) > s.rules().Unconfirmed {
			s.hasSent = false
			s.lease = nil
		}
	case p.seq > s.highestSent:
		if s.highestSent == s.highestAcked {
			s.waitingSince = time.Now()
			s.reselections = 0
		}
		s.highestSent = p.seq
	default:
		s.onResendLocked()
	}
}

func (s *streamPath) onResendLocked() {
	times := s.rules().Reselect
	if s.highestAcked < 0 {
		times = s.rules().ReselectSYN
	}
	if s.reselections >= len(times) || time.Since(s.waitingSince) < times[s.reselections] {
		return
	}
	s.reselections++
	if s.session != nil {
		s.session.path = path{}
	}
	s.reselectLocked(false)
}

func (s *streamPath) rules() *StreamRules { return &s.owner.profile().Streams }

func (d *destination) cleanUpStreamsLocked() {
	maps.DeleteFunc(d.streams, func(_ uint32, s *streamPath) bool { return time.Since(s.usedAt) > streamIdleTimeout })
}

// leaseLocked returns the lease for the next packet; nil if there is none (i2pd Streaming.cpp,
// SendPackets).
func (s *streamPath) leaseLocked() *peerLease {
	now := time.Now()
	if s.lease == nil || s.lease.end.IsZero() {
		s.reselectLocked(true)
	}
	if s.nextLease != nil && now.Sub(s.leaseChangedAt) > s.rules().Handover {
		s.lease = s.nextLease
		s.nextLease = nil
		s.shareOnAck = s.rules().SharesAlways
	}
	minExpiry := now.Add(s.owner.profile().Leases.NearEnd)
	if s.lease == nil || s.nextLease != nil || s.lease.end.After(minExpiry) {
		return s.lease
	}
	if s.rules().Handover > 0 && len(s.leaseSet.endingAfter(minExpiry)) > 0 {
		return s.handOverLocked()
	}
	s.reselectLocked(true)
	return s.lease
}

// handOverLocked starts the change to another lease, and returns that lease for this one packet.
func (s *streamPath) handOverLocked() *peerLease {
	old := s.lease
	s.reselectLocked(true)
	s.lease, s.nextLease, s.leaseChangedAt = old, s.lease, time.Now()
	return s.nextLease
}

// reselectLocked chooses another lease at random, if there is one. To replace a lease that is about
// to expire, it prefers one with the same gateway. It uses expiring leases only if there are no
// others, and then also looks up the LeaseSet (i2pd Streaming.cpp, UpdateCurrentRemoteLease).
func (s *streamPath) reselectLocked(nearEnd bool) {
	d := s.owner
	now := time.Now()
	s.nextLease = nil
	s.shareOnAck = s.shareOnAck || s.rules().SharesAlways
	if s.leaseSet == nil || now.After(s.leaseSet.expires) {
		s.findLeasesLocked()
	}
	if s.leaseSet == nil {
		s.lease = nil
		return
	}
	rules := &d.profile().Leases
	leases := s.leaseSet.endingAfter(now.Add(rules.NearEnd))
	if len(leases) == 0 {
		nearEnd = false
		d.lookupLocked(s.to, nil)
		leases = s.leaseSet.endingAfter(now.Add(-rules.Grace))
	}
	if len(leases) == 0 {
		s.leaseSet = nil
		s.lease = nil
		return
	}
	s.lease = s.randomLeaseLocked(leases, nearEnd)
}

// findLeasesLocked looks for a LeaseSet to replace an expired one. One from the netDB is used
// only for later packets.
func (s *streamPath) findLeasesLocked() {
	d := s.owner
	s.leaseSet = d.findLeaseSetLocked(s.to)
	switch {
	case s.leaseSet != nil:
	case !s.rules().NeedsLeaseSet:
		d.lookupLocked(s.to, nil)
	case !s.dialled:
		s.failed = true
	default:
		d.lookupLocked(s.to, func(raw []byte) { s.failed = s.failed || raw == nil })
	}
}

func (s *streamPath) randomLeaseLocked(leases []*peerLease, sameGateway bool) *peerLease {
	if s.lease == nil {
		return leases[s.owner.rng.IntN(len(leases))]
	}
	for _, lease := range leases {
		if sameGateway && lease.key.gateway == s.lease.key.gateway && lease.key != s.lease.key {
			return lease
		}
	}
	i := s.owner.rng.IntN(len(leases))
	if leases[i].key.id == s.lease.key.id {
		i = (i + 1) % len(leases)
	}
	return leases[i]
}

// receiveStreamLocked records a received packet of a stream, and reports whether the stream still
// accepts it.
func (d *destination) receiveStreamLocked(p *streaming.Packet) bool {
	s := d.streams[p.SendID]
	if s == nil {
		return true
	}
	s.usedAt = time.Now()
	if p.Flags&streaming.FlagNoAck == 0 && int64(p.AckThrough) > s.highestAcked {
		s.onAckLocked(int64(p.AckThrough))
	}
	if p.Seq > 0 || p.Flags&streaming.FlagSync != 0 {
		s.onDataLocked(int64(p.Seq))
	}
	return !s.failed
}

// onAckLocked handles an ack, and makes new streams start with the lease that worked (i2pd
// Streaming.cpp, ProcessAck).
func (s *streamPath) onAckLocked(seq int64) {
	s.highestAcked = seq
	s.waitingSince = time.Now()
	s.reselections = 0
	if s.shareOnAck && s.session != nil && s.lease != nil {
		s.shareOnAck = false
		s.session.path = path{lease: s.lease, chosenAt: time.Now()}
	}
}

// onDataLocked tracks the order of received packets (i2pd Streaming.cpp, HandleNextPacket).
func (s *streamPath) onDataLocked(seq int64) {
	switch {
	case seq > s.lastInOrder+1:
		s.outOfOrder[seq] = true
	case seq == s.lastInOrder+1:
		s.lastInOrder++
		for s.outOfOrder[s.lastInOrder+1] {
			s.lastInOrder++
			delete(s.outOfOrder, s.lastInOrder)
		}
	default:
		if s.rules().DuplicatesReselect && (seq <= s.lastDuplicate || seq == s.lastInOrder) {
			s.reselectLocked(false)
		}
		s.lastDuplicate = seq
	}
}

// StuckStreams counts the Remote's streams with a Destination that use a session which the router
// would not use for a new stream. That happens when several streams start before there is a
// session, each starts its own session, and more than one is answered. Such a session is never
// replaced, so the stream fails when the router that knows the session fails.
func (r *Remote) StuckStreams(to i2p.Hash) int {
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	if r.dest == nil {
		return 0
	}
	n := 0
	for _, s := range r.dest.streams {
		session := s.session
		if s.to == to && session != nil && !session.terminated && session.state != ratchetNewSent &&
			r.dest.sessions[session.remote] != session {
			n++
		}
	}
	return n
}
