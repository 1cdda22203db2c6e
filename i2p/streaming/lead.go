package streaming

import "time"

// i2pd silently closes a stream whose first two packets are not the first to arrive (libi2pd/Streaming.cpp):
//
//   - Without the SYN reply, at the second packet, or 200 ms after the first (HandleNextPacket).
//   - Since 2.59 also without packet 1, at the second later packet (HandleAckSendTimer).
//
// One lost or overtaken message would thus cost a part of a page. So these two packets, the lead, are short,
// and each is repeated behind its successor unless it has been acked:
//
//	reply, 1, reply, 2, 1, 3, 4, ...
//
// A copy must not follow its original directly, because i2pd then changes its tunnels.
//
// A change of route may leave both copies in a dead or slow tunnel. The lead is then sent again before the next
// new packet.

// leadPackets is the length of the lead.
const leadPackets = 2

// leadPayload is the largest payload of packet 1. It fits into one tunnel message.
const leadPayload = 800

// firstAckReach is the highest number that i2pd's first ack of a stream can report. While the first packet
// after a gap has a higher one, i2pd sends no ack at all, not even for a duplicate (libi2pd/Streaming.cpp,
// SendQuickAck). The SYN reply therefore requests an ack, which usually precedes the rest of the window.
const firstAckReach = 10

// mayHideGapLocked reports whether the peer may be silent for that reason.
func (st *Stream) mayHideGapLocked() bool {
	return st.una == 0 && st.sent > firstAckReach+1 && st.bundle.peer().lead
}

// revealGapLocked repeats the last packet within firstAckReach, which lets i2pd report any gap before it. It waits for
// the second timeout, since a long round trip is more likely. By the third, a new peer's handshake has expired.
func (st *Stream) revealGapLocked(now time.Duration) {
	if st.mayHideGapLocked() && st.timing.backoff == silentTimeouts-1 {
		st.transmitLocked(st.queue.at(firstAckReach), now)
	}
}

// needsLeadLocked reports whether the peer has opened the stream, and depends on the order of our first packets.
func (st *Stream) needsLeadLocked() bool { return st.dialled == nil && st.bundle.peer().lead }

// repeatLeadLocked sends the copy that must follow g, if there is one. It requests no ack, because each
// request brings i2pd closer to closing the stream.
func (st *Stream) repeatLeadLocked(g *segment) {
	followsLead := g.seq == 1 || g.seq == 2
	if !followsLead || g.seq == st.una || !st.needsLeadLocked() {
		return
	}
	st.copyLeadLocked(st.queue.at(int(g.seq - 1 - st.una)))
}

// rerouteLeadLocked sends the lead again if the new packet g would otherwise take a later route than the lead did.
func (st *Stream) rerouteLeadLocked(g *segment) {
	if st.una >= leadPackets || g.seq < leadPackets || !st.needsLeadLocked() {
		return
	}
	for i := range int(leadPackets - st.una) {
		if lead := st.queue.at(i); lead.route != st.flow.route.Load() {
			st.copyLeadLocked(lead)
		}
	}
}

// copyLeadLocked sends a copy of a packet of the lead, unless that has been acked. The copy does not count as a
// retransmission, because the original has usually arrived, and its ack gives the stream's first round trip.
func (st *Stream) copyLeadLocked(lead *segment) {
	if lead.acked || st.choked {
		return
	}
	lead.route = st.flow.route.Load()
	p := st.packetOfLocked(lead)
	if lead.flags&FlagSync != 0 {
		st.addSYNOptionsLocked(&p)
	}
	st.sendPacketLocked(&p)
}

// requestReplyAckLocked makes a SYN reply request an ack. A retransmitted one does, because i2pd 2.58 does
// not ack a duplicate otherwise (libi2pd/Streaming.cpp, HandleNextPacket). So does the first one to
// i2pd; see firstAckReach.
func (st *Stream) requestReplyAckLocked(p *Packet, reply *segment) {
	switch {
	case reply.transmissions > 1:
		p.Flags |= FlagDelay
		p.Delay = i2pdAckRequest
	case st.bundle.peer().lead:
		p.Flags |= FlagDelay
		p.Delay = ownAckRequest // i2pd would act on 0 before it has counted the packet
	}
}
