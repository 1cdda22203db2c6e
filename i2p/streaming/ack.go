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
	if st.receiver.unread > st.stack.receiveLimit()*3/4 {
		p.Flags, p.Delay = FlagDelay, ChokeDelay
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
	// promptAckPackets is the number of initial packets of a stream that are acked promptly.
	promptAckPackets = 8
	// Bounds of the interval between the acks of a long transfer. A shorter interval has no
	// benefit.
	minAckInterval = 20 * time.Millisecond
	maxAckInterval = 240 * time.Millisecond
)

// ackBulkLocked reports whether p is a packet in the middle of a long transfer, and if so schedules
// its ack.
//
// i2pd's window stops growing once the round-trip time exceeds its minimum by three times the mean
// difference of successive samples (libi2pd/Streaming.cpp, ProcessAck). With immediate acks that
// margin is a few milliseconds, so jitter at any hop counts as congestion. Every second ack is
// therefore delayed by one interval, which widens the margin and lets i2pd queue about as much data
// as our own sender would. Each ack also restarts i2pd's pacing timer, so the interval must exceed
// i2pd's initial pacing interval, a tenth of the round-trip time. Otherwise i2pd sends nothing
// while acks arrive, and can remain at its initial window.
func (st *Stream) ackBulkLocked(p *Packet, now time.Duration) bool {
	interval := st.ackIntervalLocked()
	if r := &st.receiver; interval < minAckInterval || p.Seq <= promptAckPackets || p.Seq+1 != r.next || len(r.outOfOrder) > 0 ||
		r.closed || r.unread > st.stack.receiveLimit()/2 {
		return false
	}
	switch {
	case st.due.ack != 0:
	case st.holdsNextAck:
		st.due.ack, st.heldAck = now+interval, p.Seq
	default:
		st.due.ack = now
	}
	return true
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

// sendDueAckLocked sends the ack that was scheduled.
func (st *Stream) sendDueAckLocked(now time.Duration) {
	st.holdsNextAck = st.heldAck == 0
	if st.holdsNextAck || st.heldAck+1 == st.receiver.next {
		st.sendAckLocked(now)
		return
	}
	st.sendPacketLocked(&Packet{SendID: st.remoteID, ReceiveID: st.id, AckThrough: st.heldAck})
	st.due.ack, st.heldAck = now+st.ackIntervalLocked(), 0
}
