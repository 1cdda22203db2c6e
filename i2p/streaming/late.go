package streaming

import "time"

const (
	// maxLateReplies limits the acks, and the resets, that are sent after the end of a stream.
	maxLateReplies = 8
	// resetInterval is the minimum time before a reset is repeated with the same number, since a peer has many
	// packets in flight.
	resetInterval = 400 * time.Millisecond
)

// replyLateLocked replies to a packet from a peer that has missed the end of the stream.
func (st *Stream) replyLateLocked(p *Packet, now time.Duration) {
	switch {
	case p.Flags&FlagReset != 0:
	case st.err == nil && p.Seq != 0 && st.lateAcks < maxLateReplies:
		st.lateAcks++
		st.sendLateAckLocked(p, now)
	case st.err != nil && !st.resetByPeer && p.awaitsMore():
		if seq, ok := st.lateResets.take(p, now); ok {
			st.sendResetLocked(seq)
		}
	}
}

// awaitsMore reports whether the sender waits for an ack, or for a lost packet. i2pd keeps a reset behind such
// a gap, and a visitor that only downloads would then wait for minutes.
func (p *Packet) awaitsMore() bool {
	return p.Flags&FlagClose == 0 && (p.Seq != 0 || p.Flags&FlagSync != 0 || p.NACKCount() > 0)
}

// nextExpected returns the lowest sequence number that the sender has not received.
func (p *Packet) nextExpected() uint32 {
	if p.Flags&FlagNoAck == 0 && p.NACKCount() > 0 {
		return min(p.AckThrough+1, p.NACK(0))
	}
	return p.AckThrough + 1
}

// lateResets limits the resets that answer the packets of one peer's stream.
type lateResets struct {
	count int
	at    time.Duration // when the last one was sent
	seq   uint32        // its sequence number
}

// take returns the sequence number of a reset that answers p, or false if none may be sent now.
func (r *lateResets) take(p *Packet, now time.Duration) (seq uint32, ok bool) {
	seq = p.nextExpected()
	isRepeat := seq == r.seq && now-r.at < resetInterval
	if isRepeat || r.count == maxLateReplies {
		return 0, false
	}
	r.count++
	r.seq = seq
	r.at = now
	return seq, true
}
