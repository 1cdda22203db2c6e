package streaming

import "time"

// This file decides which path each stream uses. Every stream starts on the first. A bulk transfer
// moves to the path that offers it the highest rate, and a further path is opened while two of them
// share one:
//
//	settled --a faster path--> moving --at most maxTrail unacked--> new on its path --settleRounds--> settled
//
// A moving stream sends nothing new. Most have so few packets in flight that they move immediately.

const (
	// bulkBacklog is the number of unsent packets from which a stream is a bulk transfer. A shorter
	// one would gain less from another path than the slow start there costs.
	bulkBacklog = 2 * initialWindow
	// minMoveGain is the factor by which a move must raise a stream's expected rate.
	minMoveGain = 1.25
	// settleRounds is how many round trips a stream stays after its second move. The time doubles
	// with each further move. The first move is a guess, which may be corrected immediately.
	settleRounds = 8
	// recoveryRounds is how many round trips a window takes to grow after its route has changed.
	// Until then its rate says little about the path.
	recoveryRounds = 8
	// nearLimit is the fraction of its limit from which a window counts as held back.
	nearLimit = 0.9
	// openInterval is the time between two calls of NumberedLink.Open for a peer.
	openInterval = 200 * time.Millisecond
	// idlePathTimeout is how long a path without streams stays available. Its tunnels may have
	// expired after that.
	idlePathTimeout = 10 * time.Second
	// pathMemory is how long anything that was learned about paths holds. On average a tunnel that
	// is in use has that long left.
	pathMemory = 5 * time.Minute
)

// A steering is a decision about one bulk transfer. The zero value leaves it where it is.
type steering struct {
	moveTo *flow // an open path that is faster
	open   bool  // a further path would be faster
}

// steerLocked moves a bulk transfer to a better path. It first stops the stream from sending new
// packets, and completes the move once few enough are unacked.
func (st *Stream) steerLocked(now time.Duration) {
	if st.nextFlow == nil && !st.mayMoveLocked(now) {
		return
	}
	b := st.bundle
	b.mu.Lock()
	defer b.mu.Unlock()
	if st.nextFlow == nil {
		b.expireLocked(now)
		switch decision := b.decideLocked(st.flow, now); {
		case decision.moveTo != nil:
			st.beginMoveLocked(decision.moveTo, now)
		case decision.open:
			if f := b.openPathLocked(now); f != nil {
				st.beginMoveLocked(f, now)
			}
		}
	}
	if st.nextFlow != nil && st.sent <= maxTrail {
		st.finishMoveLocked(now)
	}
}

// mayMoveLocked reports whether the stream is a settled bulk transfer that is making progress.
func (st *Stream) mayMoveLocked(now time.Duration) bool {
	hasPaths := st.stack.numbered != nil && st.bundle.peer().multipath
	progresses := st.timing.backoff == 0 && !st.choked && st.una >= initialWindow/2
	isSettled := now >= st.settledAt && st.trail.packets == 0
	return hasPaths && st.bulkIn != nil && progresses && isSettled
}

// decideLocked decides about one of from's bulk transfers. It changes nothing.
func (b *bundle) decideLocked(from *flow, now time.Duration) steering {
	var best *flow
	rateToBeat := minMoveGain * b.expectedRateLocked(from, now) / float64(from.bulk)
	for _, f := range b.flows {
		if f == nil || f == from || f.silentLocked(now) {
			continue
		}
		if rate := b.expectedRateLocked(f, now) / float64(f.bulk+1); rate > rateToBeat {
			best, rateToBeat = f, rate
		}
	}
	if best != nil {
		return steering{moveTo: best}
	}
	sharesPath := from.bulk > 1
	return steering{open: sharesPath && b.guessRateLocked() > rateToBeat}
}

// silentLocked reports whether the flow's transfers have had no ack for unusually long.
func (f *flow) silentLocked(now time.Duration) bool {
	return f.bulk > 0 && f.base > 0 && now-f.lastAck > 2*f.srtt
}

// expectedRateLocked returns the rate that a flow is expected to carry.
func (b *bundle) expectedRateLocked(f *flow, now time.Duration) float64 {
	if f.hasKnownCapacityLocked(now) {
		return f.saturatedRate
	}
	return max(f.saturatedRate, f.unsharedRateLocked(), b.guessRateLocked())
}

// hasKnownCapacityLocked reports whether saturatedRate is the capacity of the flow's path.
func (f *flow) hasKnownCapacityLocked(now time.Duration) bool {
	recovering := f.pathChangedAt > 0 && now-f.pathChangedAt < recoveryRounds*f.floor.Get()
	return f.saturatedRate > 0 && !recovering
}

// guessRateLocked returns the rate assumed for a path of unknown capacity. At first it is that of
// the fastest path. Each path that has recently proved too slow to keep lowers the guess.
func (b *bundle) guessRateLocked() float64 {
	best := 1.0
	for _, f := range b.flows {
		if f != nil {
			best = max(best, f.saturatedRate, f.unsharedRateLocked())
		}
	}
	return best / float64(1+2*len(b.abandoned))
}

// unsharedRateLocked returns the flow's rate, scaled to the whole window if the other flows hold it
// back. Their part of the window is released when their streams move here.
func (f *flow) unsharedRateLocked() float64 {
	if f.saturatedRate == 0 && f.window >= nearLimit*f.limit {
		return f.rate * float64(f.peer().window) / f.limit
	}
	return f.rate
}

// expireLocked forgets what describes tunnels that may have expired.
func (b *bundle) expireLocked(now time.Duration) {
	for len(b.abandoned) > 0 && now-b.abandoned[0] > pathMemory {
		b.abandoned = b.abandoned[1:]
	}
	for n, f := range b.flows {
		switch {
		case f == nil:
		case n > 0 && f.streams == 0 && now-f.lastAck > idlePathTimeout:
			b.flows[n] = nil
		case now-f.measuredAt > pathMemory:
			f.forgetCapacityLocked()
			f.rate = 0
		}
	}
}

// openPathLocked asks the Link for a further path, and returns its flow, or nil if there is none yet.
func (b *bundle) openPathLocked(now time.Duration) *flow {
	n, ok := b.unusedPathLocked()
	if !ok || now-b.askedAt < openInterval {
		return nil
	}
	b.askedAt = now
	if !b.stack.numbered[n].Open(b.remote) {
		return nil
	}
	return b.addFlowLocked(n, now)
}

// unusedPathLocked returns the highest number of a path without streams.
func (b *bundle) unusedPathLocked() (n int, ok bool) {
	for n := MaxPaths - 1; n >= 0; n-- {
		if f := b.flows[n]; f == nil || f.streams == 0 {
			return n, true
		}
	}
	return 0, false
}

// beginMoveLocked makes the stream wait for its acks, so that it can move. The caller also holds the
// bundle's lock, as for the following methods.
func (st *Stream) beginMoveLocked(to *flow, now time.Duration) {
	from := st.flow
	if from.bulk == 1 && from.hasKnownCapacityLocked(now) {
		from.abandoned = append(from.abandoned, now)
	}
	st.nextFlow = to
	to.streams++
	st.countBulkLocked()
}

// finishMoveLocked moves the stream to its next flow.
func (st *Stream) finishMoveLocked(now time.Duration) {
	from, to := st.flow, st.nextFlow
	st.leaveTrailLocked()
	from.removeLocked(st)
	from.streams--
	from.rearmLocked(now)

	st.flow = to
	st.nextFlow = nil
	st.timing.unreliable = true
	st.settleLocked(now)

	switch {
	case to.srtt == 0:
		to.srtt = from.srtt // paces the first window
	case to.base == 0:
		to.window += initialWindow / 2 // another stream has taken the first window
	}
	st.bundle.shareLimitLocked()
}

// settleLocked counts a move, and sets the earliest time of the next one. Rates are estimates, so
// without that wait a stream could move back and forth.
func (st *Stream) settleLocked(now time.Duration) {
	if now-st.settledAt > pathMemory {
		st.moves = 0
	}
	st.settledAt = now
	if st.moves > 0 {
		const maxDoublings = 8
		wait := settleRounds * st.timing.srtt << min(st.moves-1, maxDoublings)
		st.settledAt += min(wait, pathMemory)
	}
	st.moves++
}

// countBulkLocked counts a bulk transfer in the flow that will carry its next packets.
func (st *Stream) countBulkLocked() {
	isBulk := st.isBulkLocked()
	if st.bulkIn != nil {
		st.bulkIn.bulk--
		st.bulkIn = nil
	}
	if !isBulk {
		return
	}
	st.bulkIn = st.flow
	if st.nextFlow != nil {
		st.bulkIn = st.nextFlow
	}
	st.bulkIn.bulk++
}

// isBulkLocked reports whether the stream is a bulk transfer. It remains one while its application
// refills the buffer.
func (st *Stream) isBulkLocked() bool {
	if st.state == ended || st.timing.backoff > 1 {
		return false
	}
	backlog := st.queue.len() - st.sent
	if st.bulkIn != nil {
		return backlog > 0
	}
	return backlog >= bulkBacklog
}
