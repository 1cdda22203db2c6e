package streaming

import "time"

// maxTrail is how many packets a stream may leave in flight when it moves to another path. Its next
// packets may overtake them all, and an ack has room for only maxWindow NACKs.
const maxTrail = maxWindow * 3 / 4

// A trail is the packets that a stream still has in flight on its previous path. They count against that
// path's window, and their acks and losses say nothing about the current path.
type trail struct {
	flow    *flow
	packets int           // segments whose trailing is set
	counted int           // the part of flow.inFlight
	maxAge  time.Duration // a younger packet is not lost, although later ones have arrived
}

// leaveTrailLocked makes the packets in flight the stream's trail. The caller also holds the bundle's lock.
func (st *Stream) leaveTrailLocked() {
	st.trail.countLocked(0)
	st.trail = trail{flow: st.flow, packets: st.inFlight, maxAge: 2 * st.timing.srtt}
	for i := range st.sent {
		g := st.queue.at(i)
		g.trailing = !g.acked && !g.lost
	}
	st.flow.countLocked(st)
}

// abandonTrailLocked counts the trail as lost, so that it is sent again on the current path.
func (st *Stream) abandonTrailLocked() {
	for i := range st.sent {
		if g := st.queue.at(i); g.trailing {
			st.markLostLocked(g)
		}
	}
}

// remove is called when g is acked, lost or sent again.
func (t *trail) remove(g *segment) {
	if g.trailing {
		g.trailing = false
		t.packets--
	}
}

// countLocked sets the trail's part of its flow's window. The caller holds the bundle's lock.
func (t *trail) countLocked(packets int) {
	if packets == t.counted {
		return
	}
	t.flow.inFlight += packets - t.counted
	t.counted = packets
	t.flow.rearmLocked(t.flow.stack.now())
}

// lossNotBeforeLocked returns the earliest time at which later packets can show that g is lost.
func (st *Stream) lossNotBeforeLocked(g *segment) time.Duration {
	if g.trailing {
		return g.sentAt + st.trail.maxAge
	}
	return st.flow.lossNotBefore(g)
}
