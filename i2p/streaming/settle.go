package streaming

import (
	"context"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// Settle waits until the closed streams have delivered all their data and sent their CLOSE, or ctx
// is done. A program should call it before exiting, because Stream.Close sends in the background
// and Stack.Close resets unfinished streams. Settle does not wait for open streams, nor for the ack
// of a CLOSE, which i2pd does not send once its own client has disconnected.
func (s *Stack) Settle(ctx context.Context) {
	for _, st := range s.openStreams() {
		st.settle(ctx)
	}
}

// AwaitAccepted waits until the streams that listeners have returned so far are closed, or until ctx is
// done. It ignores dialed streams, which HTTP clients keep open without needing them.
func (s *Stack) AwaitAccepted(ctx context.Context) {
	const pollInterval = 50 * time.Millisecond
	for _, st := range s.openStreams() {
		for st.awaited.Load() && !st.IsClosed() {
			if !retry.Sleep(ctx, pollInterval) {
				return
			}
		}
	}
}

// Unfinished returns the number of streams that are open, or closed with data still to deliver.
func (s *Stack) Unfinished() int {
	n := 0
	for _, st := range s.openStreams() {
		st.mu.Lock()
		if !st.deliveredLocked() {
			n++
		}
		st.mu.Unlock()
	}
	return n
}

func (s *Stack) openStreams() []*Stream {
	s.mu.RLock()
	defer s.mu.RUnlock()
	streams := make([]*Stream, 0, s.open)
	for _, byID := range s.peers {
		for _, st := range byID {
			streams = append(streams, st)
		}
	}
	return streams
}

func (st *Stream) settle(ctx context.Context) {
	defer context.AfterFunc(ctx, func() {
		st.mu.Lock()
		defer st.unlock(nil)
		st.canWrite.Broadcast()
	})()
	st.mu.Lock()
	defer st.unlock(nil)
	for st.appClosed && !st.deliveredLocked() && ctx.Err() == nil {
		st.canWrite.Wait()
	}
}

// deliveredLocked reports whether the stream has ended, or is closed and is waiting only for the
// peer's CLOSE or the ack of ours.
func (st *Stream) deliveredLocked() bool {
	return st.state == ended || (st.appClosed && (st.closeAcked || (st.sent == 1 && st.queue.at(0).flags == FlagClose)))
}

// endIfDelivered ends the stream without a reset if deliveredLocked reports true. An unacked CLOSE
// is retransmitted one last time.
func (st *Stream) endIfDelivered() {
	st.mu.Lock()
	defer st.unlock(nil)
	if !st.deliveredLocked() {
		return
	}
	if st.sent == 1 {
		st.sendSegmentLocked(st.queue.at(0), false)
	}
	st.endLocked(nil, st.stack.now())
}
