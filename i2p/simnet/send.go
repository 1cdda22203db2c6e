package simnet

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
)

// readyLocked reports whether d can send messages and look up LeaseSets, which requires its own
// LeaseSet and a tunnel.
func (d *destination) readyLocked() bool { return d.leaseSet != nil && len(d.tunnels) > 0 }

// sendLocked sends a framed payload to a Destination, and takes ownership of payload. If nonce is
// not 0, the client receives the message's status.
func (d *destination) sendLocked(to i2p.Hash, payload []byte, nonce uint32) {
	d.net.countLocked(d.router, func(s *Stats) { s.Sent++ })
	if d.isLoopbackLocked(to) {
		d.deliverLoopbackLocked(d.router.dests[to], payload, nonce)
		return
	}
	if d.pinnedSessions == nil && d.profile().Ratchet.SilentUntilReply && d.sendOnLastPathLocked(d.lastUsed[to], payload, nonce) {
		return
	}
	if remote := d.findLeaseSetLocked(to); remote != nil {
		d.sendToLocked(remote, payload, nonce)
		return
	}
	d.lookupLocked(to, func([]byte) {
		remote := d.leaseSets[to]
		if remote == nil {
			d.net.countLossLocked(d.router, LostNoLeaseSet)
			d.reportStatusLocked(nonce, i2cp.StatusNoLeaseSet)
			return
		}
		d.sendToLocked(remote, payload, nonce)
	})
}

// isLoopbackLocked reports whether a message from d to a Destination stays within the router.
func (d *destination) isLoopbackLocked(to i2p.Hash) bool {
	return d.router.dests[to] != nil && d.profile().I2CP.Loopback && !d.router.cfg.NoLoopback
}

// deliverLoopbackLocked delivers payload to another client of the router (Java I2P
// client/ClientManager, distributeMessage).
func (d *destination) deliverLoopbackLocked(local *destination, payload []byte, nonce uint32) {
	if local == d {
		d.reportStatusLocked(nonce, i2cp.StatusLoopbackDenied)
		return
	}
	local.deliverLocked(&message{senderRouter: d.router, payload: payload})
	d.reportStatusLocked(nonce, i2cp.StatusLocalSuccess)
}

// sendOnLastPathLocked sends payload on the most recently used session s and its lease, and reports
// whether they were still usable (i2pd 2.58 I2CP.cpp, SendMessageMessageHandler; older versions
// choose the session again for each message).
func (d *destination) sendOnLastPathLocked(s *ratchet, payload []byte, nonce uint32) bool {
	if s == nil || s.terminated {
		return false
	}
	lease := s.currentPath()
	if lease == nil {
		return false
	}
	if s.ackTimedOut() {
		s.path = path{}
		return false
	}
	d.dispatchLocked(s.wrapLocked(payload), lease)
	d.reportStatusLocked(nonce, i2cp.StatusHandedOn)
	return true
}

// sendToLocked sends a client's message to the Destination whose LeaseSet is remote.
func (d *destination) sendToLocked(remote *peerLeaseSet, payload []byte, nonce uint32) {
	d.sendOnSessionLocked(d.sessionForLocked(remote), remote, payload, nonce)
}

// sendOnSessionLocked sends payload on session s, to the session's current lease or to a new one
// (i2pd I2CP.cpp, SendMsg). The status is i2cp.StatusHandedOn even if wrapLocked has dropped the
// message.
func (d *destination) sendOnSessionLocked(s *ratchet, remote *peerLeaseSet, payload []byte, nonce uint32) {
	m := s.wrapLocked(payload)
	lease := s.currentPath()
	if lease != nil && (s.ackTimedOut() || s.silenceTimedOut()) {
		lease = nil
	}
	if lease == nil {
		lease = d.chooseLeaseLocked(remote)
		s.path = path{lease: lease, chosenAt: time.Now()}
	}
	d.lastUsed[remote.hash] = s
	if lease == nil {
		d.net.countLossLocked(d.router, LostNoLease)
		d.reportStatusLocked(nonce, i2cp.StatusFailure)
		return
	}
	d.dispatchLocked(m, lease)
	d.reportStatusLocked(nonce, i2cp.StatusHandedOn)
}

// dispatchLocked sends m to lease. If m is nil, it counts a message that wrapLocked dropped during
// the session's handshake.
func (d *destination) dispatchLocked(m *message, lease *peerLease) {
	if m == nil {
		d.net.countLossLocked(d.router, LostAwaitingReply)
		return
	}
	d.net.transmitLocked(d, lease.key, m)
}

func (d *destination) reportStatusLocked(nonce uint32, status i2cp.Status) {
	if nonce != 0 && !d.closed {
		d.client.status(nonce, status)
	}
}

// wrapLocked builds the message for payload according to the session's state, with the owner's
// LeaseSet if that is due (i2pd ECIESX25519AEADRatchetSession.cpp, WrapSingleMessage and
// CreatePayload).
func (s *ratchet) wrapLocked(payload []byte) *message {
	d := s.owner
	if s.state == ratchetNewSent && d.profile().Ratchet.SilentUntilReply {
		return nil
	}
	if s.state == ratchetReplied && s.hybrid && d.profile().Ratchet.OneHybridReply {
		return nil
	}
	m := &message{senderRouter: d.router, session: s.id, payload: payload}
	s.lastSent = time.Now()
	s.bundleLocked(m, s.state != ratchetEstablished)
	switch s.state {
	case ratchetNew, ratchetNewSent:
		m.kind = kindNewSession
		m.to = s.remote
		m.from = d.static
		m.hybrid = s.hybrid
		s.state = ratchetNewSent
		d.tags[s.id] = s
		d.observeLocked(EventNewSession, nil, "begun")
	case ratchetReceived, ratchetReplied:
		m.kind = kindReply
		if s.state == ratchetReceived {
			s.created = time.Now()
			d.tags[s.id] = s
		}
		s.state = ratchetReplied
	case ratchetEstablished:
		m.kind = kindExisting
	}
	return m
}

// bundleLocked adds the owner's LeaseSet, acknowledgements and an acknowledgement request to m, if
// they are due. If handshaking is set, it adds only the LeaseSet.
func (s *ratchet) bundleLocked(m *message, handshaking bool) {
	rules := &s.owner.profile().Ratchet
	now := time.Now()
	if s.leaseSetState == leaseSetSubmitted && now.Sub(s.leaseSetSent) > rules.Confirm {
		s.leaseSetState = leaseSetUpdated
		s.path = path{}
	}
	s.messagesSent++
	m.number = s.messagesSent
	isDue := s.leaseSetState == leaseSetUpdated || (s.leaseSetState == leaseSetSubmitted && rules.BundlesUntilThen)
	if isDue && !rules.NeverBundles {
		m.leaseSet = s.owner.leaseSet
	}
	if handshaking {
		return
	}
	switch {
	case s.leaseSetState == leaseSetSubmitted && m.leaseSet != nil: // the LeaseSet is retransmitted
		m.ackRequested = true
	case m.leaseSet != nil:
		s.leaseSetState = leaseSetSubmitted
		s.leaseSetMsg = m.number
		s.leaseSetSent = now
		if s.ackInterval() > 0 {
			s.pendingAckNumber = m.number
		}
		m.ackRequested = true
	case s.ackDue(now):
		s.pendingAckNumber = m.number
		s.ackAttempts++
		m.ackRequested = true
	}
	if m.ackRequested {
		s.ackRequestedAt = now
	}
	m.acks = slices.Clone(s.acksDue)
	s.acksDue = s.acksDue[:0]
}

// ackDue reports whether it is time to request an acknowledgement.
func (s *ratchet) ackDue(now time.Time) bool {
	rules := &s.owner.profile().Ratchet
	if s.pendingAckNumber == 0 {
		return s.ackInterval() > 0 && now.Sub(s.ackRequestedAt) > s.ackInterval()
	}
	return now.Sub(s.ackRequestedAt) > rules.AckRetry
}

// maxAcksDue is how many acknowledgements may wait for the next message.
const maxAcksDue = 32

// receiveLocked handles a message from one of d's tunnels. It silently drops messages that d
// cannot decrypt (i2pd Garlic.cpp, HandleGarlicMessage).
func (d *destination) receiveLocked(m *message) {
	if m.duplicate {
		d.deliverLocked(m)
		return
	}
	if m.kind == kindNewSession {
		d.receiveNewLocked(m)
		return
	}
	s := d.tags[m.session]
	if s == nil {
		d.net.countLossLocked(d.router, LostUnknownSession)
		return
	}
	s.lastReceived = time.Now()
	switch {
	case m.kind == kindReply:
		d.processReplyLocked(s)
	case s.state == ratchetReplied:
		s.state = ratchetEstablished
	}
	d.processLocked(m, s)
}

// receiveNewLocked handles a new session's first message. The message is delivered even if an older
// session stays in use for sending.
func (d *destination) receiveNewLocked(m *message) {
	interval := d.profile().Ratchet.NewInterval
	if interval > 0 && time.Since(d.lastNewSessionAt) <= interval {
		d.net.countLossLocked(d.router, LostTooOften)
		return
	}
	if m.to != d.static || (m.hybrid && !d.profile().Ratchet.Hybrid) {
		d.net.countLossLocked(d.router, LostWrongKey)
		return
	}
	d.lastNewSessionAt = time.Now()
	s := &ratchet{
		owner:        d,
		id:           m.session,
		remote:       m.from,
		hybrid:       m.hybrid,
		state:        ratchetReceived,
		lastReceived: d.lastNewSessionAt,
	}
	d.addLocked(s)
	d.observeLocked(EventNewSession, nil, "received")
	d.processLocked(m, s)
}

// processReplyLocked handles the reply to a new session. The reply implicitly acknowledges the
// LeaseSet in that session's first message.
func (d *destination) processReplyLocked(s *ratchet) {
	if s.state == ratchetNewSent {
		s.state = ratchetEstablished
		s.created = time.Now()
		d.net.countLocked(d.router, func(stats *Stats) { stats.Replies++ })
		d.addLocked(s)
	}
	s.leaseSetState = leaseSetUpToDate
	s.leaseSetMsg = 0
}

// processLocked handles the content of a message on session s.
func (d *destination) processLocked(m *message, s *ratchet) {
	if m.leaseSet != nil {
		d.storeLeaseSetLocked(m.leaseSet, s)
	}
	if m.ackRequested && m.kind == kindExisting && len(s.acksDue) < maxAcksDue {
		s.acksDue = append(s.acksDue, m.number)
	}
	d.deliverLocked(m)
	if responder, ok := d.client.(pingAnswerer); ok {
		responder.answerPing(m.payload, s)
	}
	for _, number := range m.acks {
		s.onAck(number)
	}
}

func (d *destination) deliverLocked(m *message) {
	if !d.client.deliver(m.payload) {
		d.net.countLossLocked(d.router, LostQueueFull)
		return
	}
	d.net.countLocked(d.router, func(s *Stats) { s.Delivered++ })
}
