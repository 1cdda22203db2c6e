package streaming

import "time"

// A hop that has nearly stopped still delivers a packet every few seconds. Each ack restarts the
// retransmission timer, so that timer never fires, and the queued packets fill the window for up to
// a minute. On a Link that chooses its paths, a packet therefore also has a maximum age.

const (
	// stallFactor is the maximum age of a packet in shortest round trips, but it is at least maxRTO.
	stallFactor = 4
	// The peer's own link may be the slow one. The maximum age therefore doubles with each stall of a
	// flow, until it has had none for stallMemory.
	stallMemory = 2 * time.Minute
)

// checkStallLocked handles the oldest unacked packet if it has exceeded its maximum age, and
// otherwise sets the time to check again. During a backoff the retransmission timer is in charge.
func (st *Stream) checkStallLocked(now time.Duration) {
	st.due.stall = 0
	if st.inFlight == 0 || st.flow.view.metered == nil || st.una == 0 || st.timing.backoff > 0 || st.choked {
		return
	}
	oldest := st.queue.at(0)
	if oldest.lost || oldest.flags != 0 {
		return
	}
	maxAge := max(maxRTO, stallFactor*st.timing.minRTT.Get())
	if st.timing.srtt == 0 { // the round trip may be longer still
		maxAge = max(maxAge, st.timing.rto)
	}
	if now-oldest.sentAt >= maxAge {
		maxAge <<= st.flow.recentStalls(oldest.sentAt, now)
	}
	if now-oldest.sentAt < maxAge {
		st.due.stall = oldest.sentAt + maxAge
		return
	}
	if oldest.trailing { // the current path is not to blame
		st.abandonTrailLocked()
		return
	}
	changedAt, restarted := st.flow.restartStalled(oldest.sentAt, now)
	if restarted {
		st.pathFailedLocked()
	}
	for i := range st.sent {
		if g := st.queue.at(i); !g.acked && !g.lost && g.sentAt < changedAt {
			st.markLostLocked(g)
		}
	}
	st.timing.unreliable = true
}

// recentStalls returns the number of stalls that extend the maximum age of a packet. That is none if
// the packet is on a path that the flow has left.
func (f *flow) recentStalls(sentAt, now time.Duration) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now-f.stalledAt > stallMemory {
		f.stalls = 0
	}
	if sentAt < f.pathChangedAt {
		return 0
	}
	return f.stalls
}

// restartStalled restarts the flow, unless its path has changed since a stalled packet was sent. It
// returns the time of the last change.
func (f *flow) restartStalled(sentAt, now time.Duration) (changedAt time.Duration, restarted bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if restarted = sentAt >= f.pathChangedAt; restarted {
		f.forgetCapacityLocked()
		f.stalls++
		f.stalledAt = now
		f.restart(now)
	}
	return f.pathChangedAt, restarted
}
