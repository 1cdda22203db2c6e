package streaming

import "time"

// sendAckLocked sends an ack with NACKs for all missing packets.
func (st *Stream) sendAckLocked(now time.Duration) {
	st.due.ack = 0
	st.unacked = 0
	st.heldAck = 0
	st.ackedAt = now
	if st.remoteID == 0 || st.receiver.next == 0 {
		return
	}
	var scratch [4 * MaxNACKs]byte
	p := Packet{SendID: st.remoteID, ReceiveID: st.id}
	p.AckThrough, p.NACKs = st.receiver.ackThrough(scratch[:0], MaxNACKs)
	if st.receiver.unread > st.stack.receiveLimit()*3/4 {
		p.Flags = FlagDelay
		p.Delay = ChokeDelay
		st.receiver.choking = true
	}
	st.sendPacketLocked(&p)
}

// unchokeLocked lifts the pause that we have asked the peer for.
func (st *Stream) unchokeLocked() {
	r := &st.receiver
	if !r.choking || r.unread > st.stack.receiveLimit()/2 || st.state != open {
		return
	}
	r.choking = false
	p := Packet{SendID: st.remoteID, ReceiveID: st.id, Flags: FlagDelay, Delay: 1}
	var scratch [4 * MaxNACKs]byte
	p.AckThrough, p.NACKs = r.ackThrough(scratch[:0], MaxNACKs)
	st.sendPacketLocked(&p)
}

// ackSoonLocked schedules an ack. It is sent immediately, subject to a rate limit, if it is urgent
// or many packets are unacked, and otherwise after a tenth of a round trip, as i2pd does.
func (st *Stream) ackSoonLocked(now time.Duration, urgent bool) {
	const maxUnacked = 16
	delay := min(max(st.timing.srtt/10, 2*time.Millisecond), 10*time.Millisecond)
	st.unacked++
	st.heldAck = 0
	at := now + delay
	if urgent || st.unacked >= maxUnacked {
		at = max(now, st.ackedAt+min(delay, 5*time.Millisecond))
	}
	if st.due.ack == 0 || at < st.due.ack {
		st.due.ack = at
	}
}

const (
	// promptAckPackets is the number of initial packets of a stream that are acked promptly. It
	// covers i2pd's first window.
	promptAckPackets = 10
	// Bounds of the interval between the acks of a long transfer. A shorter interval has no
	// benefit.
	minAckInterval = 20 * time.Millisecond
	maxAckInterval = 240 * time.Millisecond
	// For i2pd, the first leadingAcks acks of a long transfer are held for two intervals, and then
	// one in every heldAckPeriod for one interval.
	leadingAcks   = 3
	heldAckPeriod = 6
)

// ackBulkLocked reports whether p is a packet in the middle of a long transfer, and if so schedules
// its ack. Acks are at least one interval apart, and most are sent as a packet arrives, so that they
// add nothing to the peer's round-trip samples.
func (st *Stream) ackBulkLocked(p *Packet, now time.Duration) bool {
	interval := st.ackIntervalLocked()
	if interval < minAckInterval || !st.continuesTransferLocked(p) {
		return false
	}
	hold := time.Duration(0)
	if st.bundle.peer().holdAcks {
		hold = ackHold(st.bulkAcks, interval)
	}
	switch {
	case hold > 0 && st.heldAck != 0: // an ack is already being held
	case hold > 0:
		st.due.ack = now + hold
		st.heldAck = p.Seq
	default:
		st.heldAck = 0
		st.due.ack = st.nextBulkAckLocked(now, interval)
	}
	return true
}

// continuesTransferLocked reports whether p has arrived in order, after the first window, and with
// plenty of room for more.
func (st *Stream) continuesTransferLocked(p *Packet) bool {
	r := &st.receiver
	inOrder := p.Seq+1 == r.next && len(r.outOfOrder) == 0
	hasRoom := r.unread <= st.stack.receiveLimit()/2
	return p.Seq > promptAckPackets && inOrder && hasRoom && !r.closed
}

// nextBulkAckLocked returns when to send an ack that is not held.
func (st *Stream) nextBulkAckLocked(now, interval time.Duration) time.Duration {
	next := st.ackedAt + interval
	if now >= next {
		return now
	}
	if st.bundle.peer().holdAcks {
		return now + interval // in case no further packet arrives
	}
	return next
}

// ackHold returns how long to hold the ack of a long transfer from i2pd that follows n others.
// DESIGN.md explains how this suits i2pd's sender.
func ackHold(n int, interval time.Duration) time.Duration {
	switch {
	case n < leadingAcks:
		return 2 * interval
	case (n-leadingAcks+1)%heldAckPeriod == 0:
		return interval
	}
	return 0
}

// ackBehindGapLocked schedules the ack of a packet that follows a gap which was already reported,
// and reports whether it did so. i2pd retransmits only when its pacing timer fires, which takes up
// to a seventh of a round trip after a change of tunnels. Each ack restarts that timer.
func (st *Stream) ackBehindGapLocked(now time.Duration) bool {
	interval := 2 * st.ackIntervalLocked()
	if interval < 2*minAckInterval {
		return false
	}
	st.heldAck = 0
	if st.due.ack == 0 {
		st.due.ack = max(now, st.ackedAt+interval)
	}
	return true
}

func (st *Stream) ackIntervalLocked() time.Duration {
	return min(st.timing.minRTT.Get()/7, maxAckInterval)
}

// sendDueAckLocked sends the ack that was scheduled. A held ack omits the packets that arrived
// meanwhile, because the peer measures the newest packet that an ack covers.
func (st *Stream) sendDueAckLocked(now time.Duration) {
	if st.receiver.next > promptAckPackets+1 {
		st.bulkAcks++
	}
	if st.heldAck == 0 || st.heldAck+1 == st.receiver.next {
		st.sendAckLocked(now)
		return
	}
	st.sendPacketLocked(&Packet{SendID: st.remoteID, ReceiveID: st.id, AckThrough: st.heldAck})
	st.due.ack = now + st.ackIntervalLocked()
	st.heldAck = 0
	st.ackedAt = now
}

// A peer that acks rarely is asked for an ack requestsPerRound times in each round trip, but at most
// once in minRequestInterval.
const (
	requestsPerRound   = 8
	minRequestInterval = 10 * time.Millisecond
)

// needsAckLocked reports whether g, which is being sent, should request an immediate ack. fillsFlow
// means that it has filled the flow's window.
func (st *Stream) needsAckLocked(g *segment, fillsFlow bool, now time.Duration) bool {
	isLoneClose := g.flags&FlagClose != 0 && st.sent == 1
	if st.state == dialling || isLoneClose {
		return false
	}
	if st.receiver.choking {
		return false // a request would end the pause that we have asked for
	}
	peer := st.bundle.peer()
	isLast := st.sent == st.queue.len()
	isFull := fillsFlow || st.inFlight >= st.windowLocked() || st.sent >= peer.span
	if !peer.askOften {
		return isFull && !isLast && g.flags == 0
	}
	// The ack of the last packet releases the shared window, and allows the CLOSE.
	interval := max(st.timing.srtt/requestsPerRound, minRequestInterval)
	return isFull || isLast || g.transmissions > 1 || now-st.requestedAckAt >= interval
}
