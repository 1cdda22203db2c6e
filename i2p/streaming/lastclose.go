package streaming

import "time"

// This file ends a stream whose peer has closed its side and has acked all data, but does not ack our CLOSE.
// That is i2pd's usual way: it deletes a stream once its own CLOSE is acked. Other peers may still wait for the
// EOF, and nothing in a short stream distinguishes them.

const (
	// maxCloseRepeats is how often that CLOSE is retransmitted.
	maxCloseRepeats = 2
	// lastRepeatDelay is the least time before the last repeat, so that a short outage does not lose all copies.
	lastRepeatDelay = maxRTO
)

// awaitsOnlyCloseAckLocked reports whether the ack of our CLOSE is all that the stream lacks.
func (st *Stream) awaitsOnlyCloseAckLocked() bool {
	return st.receiver.closed && st.sent == 1 && st.queue.at(0).flags == FlagClose
}

// countCloseRepeatLocked runs after a retransmission. After the CLOSE's last one, it lets the timer end the stream.
func (st *Stream) countCloseRepeatLocked(now time.Duration) {
	if !st.awaitsOnlyCloseAckLocked() || st.choked { // a peer that has asked for a pause may drop the CLOSE
		return
	}

	st.closeRepeats++
	if st.closeRepeats >= maxCloseRepeats {
		st.due.giveUp = now
	}
}

// sendLateAckLocked acks p after a normal end. If its sender still lacks our CLOSE, that carries the ack.
func (st *Stream) sendLateAckLocked(p *Packet, now time.Duration) {
	lacksClose := st.closeRepeats > 0 && !st.closeAcked && p.nextExpected() == st.una
	if !lacksClose {
		st.sendAckLocked(now)
		return
	}

	st.sendPacketLocked(&Packet{
		SendID:      st.remoteID,
		ReceiveID:   st.id,
		Seq:         st.una,
		AckThrough:  st.receiver.next - 1,
		ResendDelay: st.timing.resendDelay(),
		Flags:       FlagClose,
	})
}
