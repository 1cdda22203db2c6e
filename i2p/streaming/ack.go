package streaming

import "time"

// sendAckLocked sends an ack with NACKs for all missing packets.
func (st *Stream) sendAckLocked(now time.Duration) {
	st.due.ack = 0
	st.unacked, st.heldAck, st.ackedAt = 0, 0, now
	if st.remoteID == 0 || st.receiver.next == 0 {
		return
	}
	var scratch [4 * MaxNACKs]byte
	p := Packet{SendID: st.remoteID, ReceiveID: st.id}
	p.AckThrough, p.NACKs = st.receiver.ackThrough(scratch[:0], MaxNACKs)
	if st.receiver.unread > st.stack.cfg.ReceiveBuffer*3/4 {
		p.Flags, p.Delay = FlagDelay, ChokeDelay
		st.receiver.choking = true
	}
	st.sendPacketLocked(&p)
}

// unchokeLocked lifts the pause that we have asked the peer for.
func (st *Stream) unchokeLocked() {
	r := &st.receiver
	if !r.choking || r.unread > st.stack.cfg.ReceiveBuffer/2 || st.state != open {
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
	// The first leadingAcks acks of a long transfer are held for two intervals, and then one in
	// every heldAckPeriod for one interval.
	leadingAcks   = 3
	heldAckPeriod = 6
)

// ackBulkLocked reports whether p is a packet in the middle of a long transfer, and if so schedules
// its ack. Acks are at least one interval apart, and most are sent as a packet arrives, so that they
// add nothing to the peer's round-trip samples. DESIGN.md explains how this suits i2pd's sender.
func (st *Stream) ackBulkLocked(p *Packet, now time.Duration) bool {
	interval := st.ackIntervalLocked()
	if r := &st.receiver; interval < minAckInterval || p.Seq <= promptAckPackets || p.Seq+1 != r.next || len(r.outOfOrder) > 0 ||
		r.closed || r.unread > st.stack.cfg.ReceiveBuffer/2 {
		return false
	}
	switch hold := ackHold(st.bulkAcks, interval); {
	case st.heldAck != 0:
	case hold > 0:
		st.due.ack, st.heldAck = now+hold, p.Seq
	case now >= st.ackedAt+interval:
		st.due.ack = now
	default:
		st.due.ack = now + interval // in case no further packet arrives
	}
	return true
}

// ackHold returns how long to hold the ack of a long transfer that follows n others.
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
	if st.heldAck = 0; st.due.ack == 0 {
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
	st.due.ack, st.heldAck, st.ackedAt = now+st.ackIntervalLocked(), 0, now
}
