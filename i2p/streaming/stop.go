package streaming

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/graceful"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// A stop waits for a silent peer for half of its limit, within these bounds. Few pauses of a tunnel
	// exceed minSilenceTimeout. vanishedTimeout exceeds the longest ordinary pause, 20 s, together with
	// a retransmission timeout and a slow round trip.
	minSilenceTimeout = 15 * time.Second
	vanishedTimeout   = 40 * time.Second

	silencePollInterval  = 500 * time.Millisecond
	deliveryPollInterval = 20 * time.Millisecond
)

// GracefulStop is for Onelease's own packages. Other programs call Settle before Close.
func (s *Stack) GracefulStop() graceful.Stop { return gracefulStop{s} }

// stopState is the state of a Stack's graceful stop.
type stopState struct {
	begun                atomic.Bool
	deadline             atomic.Int64 // on the Stack's clock; 0 until the limit is set
	extraDelivery        atomic.Int64 // how long written data is delivered after the deadline
	cutEarly, cutAtLimit atomic.Int64
	passedOn             atomic.Int64
}

// isPastLimit reports whether a stop has reached its limit.
func (s *Stack) isPastLimit() bool {
	deadline := time.Duration(s.stop.deadline.Load())
	return deadline != 0 && deadline <= s.now()
}

type gracefulStop struct{ *Stack }

func (s gracefulStop) Begin() { s.stop.begun.Store(true) }

func (s gracefulStop) SetLimit(limit time.Duration) { s.SetLimits(graceful.Limits{Drain: limit}) }

func (s gracefulStop) SetLimits(limits graceful.Limits) {
	s.Begin()
	if s.stop.deadline.CompareAndSwap(0, int64(s.now()+limits.Drain)) {
		s.stop.extraDelivery.Store(int64(limits.Delivery() - limits.Drain))
		timeout := min(max(limits.Drain/2, minSilenceTimeout), vanishedTimeout)
		s.watchSilence(timeout, s.now()+graceful.FlushTimeout)
	}
}

func (s gracefulStop) Cuts() graceful.Cuts {
	return graceful.Cuts{Early: int(s.stop.cutEarly.Load()), AtLimit: int(s.stop.cutAtLimit.Load())}
}

func (s gracefulStop) PassedOn() int { return int(s.stop.passedOn.Load()) }

func (s gracefulStop) Deliver() {
	left := time.Duration(s.stop.deadline.Load()+s.stop.extraDelivery.Load()) - s.now()
	ctx, cancel := context.WithTimeout(context.Background(), max(left, graceful.FlushTimeout))
	defer cancel()
	s.awaitAcks(ctx)

	closeCtx, cancelClose := context.WithTimeout(ctx, graceful.FlushTimeout)
	defer cancelClose()
	s.Settle(closeCtx)
}

// awaitAcks waits until the current streams have delivered their data. It polls all of them together, since
// an open stream may be written to again.
func (s gracefulStop) awaitAcks(ctx context.Context) {
	pending := map[*Stream]*awaitedData{}
	for _, st := range s.openStreams() {
		pending[st] = new(awaitedData)
	}
	for {
		maps.DeleteFunc(pending, (*Stream).followDelivery)
		if len(pending) == 0 || !retry.Sleep(ctx, deliveryPollInterval) {
			return
		}
	}
}

// awaitedData is the part of a stream that a stop waits for.
type awaitedData struct {
	end uint32 // the sequence number that follows it; 0 at first
}

// followDelivery updates d, and reports whether it is complete. Later writes extend it only while data
// waits to be sent: a download is then completed, but a live feed does not hold up the stop.
func (st *Stream) followDelivery(d *awaitedData) bool {
	st.mu.Lock()
	defer st.unlock(nil)
	hasBacklog := st.queue.len()-st.sent > 1 // the last segment may only be waiting to fill up
	if d.end == 0 || hasBacklog || st.appClosed {
		d.end = st.una + uint32(st.queue.len())
	}
	return st.buffered == 0 || st.una >= d.end
}

func (s gracefulStop) ResetIdle() (n int) {
	for _, st := range s.openStreams() {
		if st.isIdle() {
			st.cut(ErrReset)
			n++
		}
	}
	return n
}

func (st *Stream) isIdle() bool {
	st.mu.Lock()
	defer st.unlock(nil)
	return st.state != ended && !st.appClosed && st.buffered == 0
}

// watchSilence resets the streams of peers that have not answered for timeout, until the Stack is closed.
// Before notBefore it resets only those of vanished peers.
func (s gracefulStop) watchSilence(timeout, notBefore time.Duration) {
	if s.closed.Load() {
		return
	}
	byPeer := map[i2p.Hash][]*Stream{}
	for _, st := range s.openStreams() {
		byPeer[st.remote.Hash] = append(byPeer[st.remote.Hash], st)
	}
	for _, streams := range byPeer {
		silence := silenceOf(streams, s.now())
		for _, st := range streams {
			if silence >= vanishedTimeout {
				st.abortAsOrphan(ErrTimeout) // the peer has lost this response, whatever the stop does
			} else if silence >= timeout && s.now() >= notBefore {
				st.cut(ErrTimeout)
			}
		}
	}
	time.AfterFunc(silencePollInterval, func() { s.watchSilence(timeout, notBefore) })
}

// silenceOf returns how long the peer of the streams has owed an ack without sending anything. Its streams
// share a window, so some may have sent nothing yet.
func silenceOf(streams []*Stream, now time.Duration) time.Duration {
	firstOwed := now
	lastHeard := time.Duration(0)
	for _, st := range streams {
		owed, heard := st.ackTimes(now)
		firstOwed = min(firstOwed, owed)
		lastHeard = max(lastHeard, heard)
	}
	return now - max(firstOwed, lastHeard)
}

// ackTimes returns since when the peer owes an ack of data, or now if it owes none, and when it was last heard.
func (st *Stream) ackTimes(now time.Duration) (owed, heard time.Duration) {
	st.mu.Lock()
	defer st.unlock(nil)
	return st.ackTimesLocked(now)
}

func (st *Stream) ackTimesLocked(now time.Duration) (owed, heard time.Duration) {
	if st.buffered == 0 || st.sent == 0 {
		return now, st.lastReceived
	}
	return st.queue.at(0).firstSentAt, st.lastReceived
}

// cut ends a stream on Onelease's initiative, with a reset unless it has delivered everything, or an heir continues it.
func (st *Stream) cut(err error) {
	st.endIfDelivered()
	st.mu.Lock()
	defer st.unlock(nil)
	if st.releaseAtStopLocked() {
		return
	}
	if st.buffered > 0 || st.isInServiceLocked() {
		st.countCutLocked()
	}
	st.abortAsOrphanLocked(err)
}

// abortAsOrphan resets the stream, and keeps its record until its peer has been probed.
func (st *Stream) abortAsOrphan(err error) {
	st.mu.Lock()
	defer st.unlock(nil)
	st.abortAsOrphanLocked(err)
}

func (st *Stream) abortAsOrphanLocked(err error) {
	wasEstablished := st.state == open && st.gotReply
	st.abortLocked(err)
	if wasEstablished && !st.download.isLeft {
		st.keepAsOrphanLocked()
	}
}

// isInServiceLocked reports whether a service is using the stream. One that a browser has only opened in
// advance does not count, unless the service has kept it until the limit.
func (st *Stream) isInServiceLocked() bool {
	if st.appClosed {
		return false
	}
	if !st.awaited.Load() { // nothing asks the program to close it, so only an unanswered request is a sign of use
		isIncoming := st.syn != synKey{}
		return isIncoming && st.wasRead && !st.served
	}
	return st.served || st.wasRead || st.stack.isPastLimit()
}

// noteReleaseLocked is called before the application closes or resets the stream. Services do that
// themselves at a stop's limit.
func (st *Stream) noteReleaseLocked() {
	if !st.appClosed && st.stack.isPastLimit() {
		st.countCutLocked()
	}
}

// countCutLocked counts the stream as cut by a stop, if there is one.
func (st *Stream) countCutLocked() {
	stop := &st.stack.stop
	if !stop.begun.Load() || st.state == ended || st.wasCut {
		return
	}
	st.wasCut = true
	if st.stack.isPastLimit() {
		stop.cutAtLimit.Add(1)
	} else {
		stop.cutEarly.Add(1)
	}
}

var _ graceful.Stop = gracefulStop{}
