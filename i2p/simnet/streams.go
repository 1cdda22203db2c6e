package simnet

import (
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/streaming"
)

// streamIdleTimeout is how long the path of an idle stream is kept.
const streamIdleTimeout = 30 * minute

// A streamPath is the session and the lease that i2pd keeps for one stream (i2pd Streaming.h,
// Stream; comments name its fields).
type streamPath struct {
	owner   *destination
	to      i2p.Hash
	dialled bool          // not m_IsIncoming
	leases  *peerLeaseSet // m_RemoteLeaseSet
	session *ratchet      // m_RoutingSession
	lease   *peerLease    // m_CurrentRemoteLease
	sent    bool          // m_CurrentOutboundTunnel is set
	shares  bool          // m_IsFirstACK: the next ack makes the lease the session's
	next    *peerLease    // m_NextRemoteLease, while that replaces lease
	since   time.Time     // m_RemoteLeaseChangeTime
	ended   bool          // the stream failed because there was no LeaseSet
	used    time.Time

	// These fields track sent packets: the highest sequence number, the highest acked number (-1 if
	// none), when the wait for the next ack began, and how many leases were abandoned since then.
	highest, acked int64
	waiting        time.Time
	reselected     int

	// These fields track received packets: the last in-order sequence number, the last duplicate
	// (-1 if none), and the numbers received after a gap.
	received, repeated int64
	ahead              map[int64]bool
}

// A streamPacket is one packet of a stream.
type streamPacket struct {
	seq     int64 // -1 for a plain ack
	dials   bool  // the first SYN
	payload []byte
}

func newStreamPacket(p *streaming.Packet, payload []byte) streamPacket {
	syn := p.Flags&streaming.FlagSync != 0
	s := streamPacket{seq: int64(p.Seq), dials: syn && p.SendID == 0, payload: payload}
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
			owner: d, to: to, dialled: p.dials, shares: true,
			highest: -1, acked: -1, received: -1, repeated: -1, ahead: map[int64]bool{},
		}
		if !p.dials {
			s.received = 0 // the other side's SYN
		}
		d.streams[id] = s
	}
	s.used = time.Now()
	return s
}

// sendStreamLocked sends a packet of the stream with that ID. The SYN of a dialled stream waits
// for the LeaseSet, as with SAM's STREAM CONNECT (i2pd SAM.cpp, ProcessStreamConnect).
func (d *destination) sendStreamLocked(to i2p.Hash, id uint32, p streamPacket) {
	d.net.countLocked(d.router, func(s *Stats) { s.Sent++ })
	s := d.streamLocked(to, id, p)
	if s.leases == nil {
		s.leases = d.findLeaseSetLocked(to)
	}
	if s.leases != nil || !p.dials {
		s.sendLocked(p)
		return
	}
	d.lookupLocked(to, func([]byte) {
		s.leases = d.leaseSets[to]
		s.sendLocked(p)
	})
}

// sendLocked sends one packet (i2pd Streaming.cpp, SendPackets).
func (s *streamPath) sendLocked(p streamPacket) {
	d := s.owner
	s.noteSentLocked(p)
	if s.leases == nil {
		s.reselectLocked(false)
	}
	if s.leases == nil || s.ended {
		d.net.countLossLocked(d.router, LostNoLeaseSet)
		return
	}
	if s.session == nil || s.session.terminated || s.session.state == ratchetNewSent {
		s.session = d.ratchetForLocked(s.leases)
	}
	if !s.sent {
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
	s.sent = true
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
			s.sent, s.lease = false, nil
		}
	case p.seq > s.highest:
		if s.highest == s.acked {
			s.waiting, s.reselected = time.Now(), 0
		}
		s.highest = p.seq
	default:
		s.onResendLocked()
	}
}

func (s *streamPath) onResendLocked() {
	times := s.rules().Reselect
	if s.acked < 0 {
		times = s.rules().ReselectSYN
	}
	if s.reselected >= len(times) || time.Since(s.waiting) < times[s.reselected] {
		return
	}
	s.reselected++
	if s.session != nil {
		s.session.path = path{}
	}
	s.reselectLocked(false)
}

func (s *streamPath) rules() *StreamRules { return &s.owner.profile().Streams }

func (d *destination) cleanUpStreamsLocked() {
	for id, s := range d.streams {
		if time.Since(s.used) > streamIdleTimeout {
			delete(d.streams, id)
		}
	}
}

// leaseLocked returns the lease for the next packet; nil if there is none (i2pd Streaming.cpp,
// SendPackets).
func (s *streamPath) leaseLocked() *peerLease {
	now := time.Now()
	if s.lease == nil || s.lease.end.IsZero() {
		s.reselectLocked(true)
	}
	if s.next != nil && now.Sub(s.since) > s.rules().Handover {
		s.lease, s.next, s.shares = s.next, nil, s.rules().SharesAlways
	}
	fresh := now.Add(s.owner.profile().Leases.NearEnd)
	if s.lease == nil || s.next != nil || s.lease.end.After(fresh) {
		return s.lease
	}
	if s.rules().Handover > 0 && len(s.leases.endingAfter(fresh)) > 0 {
		return s.handOverLocked()
	}
	s.reselectLocked(true)
	return s.lease
}

// handOverLocked starts the change to another lease, and returns that lease for this one packet.
func (s *streamPath) handOverLocked() *peerLease {
	old := s.lease
	s.reselectLocked(true)
	s.lease, s.next, s.since = old, s.lease, time.Now()
	return s.next
}

// reselectLocked chooses another lease at random, if there is one. To replace a lease that is about
// to expire, it prefers one with the same gateway. It uses expiring leases only if there are no
// others, and then also looks up the LeaseSet (i2pd Streaming.cpp, UpdateCurrentRemoteLease).
func (s *streamPath) reselectLocked(nearEnd bool) {
	d, now := s.owner, time.Now()
	s.next, s.shares = nil, s.shares || s.rules().SharesAlways
	if s.leases == nil || now.After(s.leases.expires) {
		s.findLeasesLocked()
	}
	if s.leases == nil {
		s.lease = nil
		return
	}
	rules := &d.profile().Leases
	leases := s.leases.endingAfter(now.Add(rules.NearEnd))
	if len(leases) == 0 {
		nearEnd = false
		d.lookupLocked(s.to, nil)
		leases = s.leases.endingAfter(now.Add(-rules.Grace))
	}
	if len(leases) == 0 {
		s.leases, s.lease = nil, nil
		return
	}
	s.lease = s.drawLocked(leases, nearEnd)
}

// findLeasesLocked looks for a LeaseSet to replace an expired one. One from the netDB is used
// only for later packets.
func (s *streamPath) findLeasesLocked() {
	d := s.owner
	s.leases = d.findLeaseSetLocked(s.to)
	switch {
	case s.leases != nil:
	case !s.rules().NeedsLeaseSet:
		d.lookupLocked(s.to, nil)
	case !s.dialled:
		s.ended = true
	default:
		d.lookupLocked(s.to, func(raw []byte) { s.ended = s.ended || raw == nil })
	}
}

func (s *streamPath) drawLocked(leases []*peerLease, sameGateway bool) *peerLease {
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
	s.used = time.Now()
	if p.Flags&streaming.FlagNoAck == 0 && int64(p.AckThrough) > s.acked {
		s.onAckLocked(int64(p.AckThrough))
	}
	if p.Seq > 0 || p.Flags&streaming.FlagSync != 0 {
		s.onDataLocked(int64(p.Seq))
	}
	return !s.ended
}

// onAckLocked handles an ack, and makes new streams start with the lease that worked (i2pd
// Streaming.cpp, ProcessAck).
func (s *streamPath) onAckLocked(seq int64) {
	s.acked, s.waiting, s.reselected = seq, time.Now(), 0
	if s.shares && s.session != nil && s.lease != nil {
		s.shares = false
		s.session.path = path{lease: s.lease, chosenAt: time.Now()}
	}
}

// onDataLocked tracks the order of received packets (i2pd Streaming.cpp, HandleNextPacket).
func (s *streamPath) onDataLocked(seq int64) {
	switch {
	case seq > s.received+1:
		s.ahead[seq] = true
	case seq == s.received+1:
		s.received++
		for s.ahead[s.received+1] {
			s.received++
			delete(s.ahead, s.received)
		}
	default:
		if s.rules().DuplicatesReselect && (seq <= s.repeated || seq == s.received) {
			s.reselectLocked(false)
		}
		s.repeated = seq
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
