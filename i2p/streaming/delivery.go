package streaming

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
)

const (
	// One response in each sampleInterval is watched. It is undelivered if its beginning has not been acked after
	// deliveryTimeout. That outcome then counts for deliveryMemory. The beginning is a first window, or what
	// was written within beginningTime: a slow feed fills no window, and may always have an event in flight.
	sampleInterval  = time.Second
	beginningTime   = 10 * time.Second
	deliveryTimeout = 30 * time.Second
	deliveryMemory  = 2 * time.Minute
	// A response does not count if its stream ends within cancelTime without that ack, as when a visitor follows a link.
	cancelTime = 10 * time.Second
)

// A deliverySample is a response that is watched.
type deliverySample struct {
	peer                    i2p.Hash
	begunAt                 time.Duration
	isDelivered, isCanceled atomic.Bool

	// beginningEnd is the sequence number after what was written within beginningTime. The stream's mu guards it.
	beginningEnd uint32
}

func (s *deliverySample) hasExpired(now time.Duration) bool {
	return now-s.begunAt >= deliveryTimeout+deliveryMemory
}

// deliveries measures whether responses arrive. Peers control the result, so it is only reported.
type deliveries struct {
	mu      sync.Mutex
	samples []*deliverySample // oldest first
}

// watch returns a sample for a response that begins now, or nil if the last one is too recent.
func (d *deliveries) watch(peer i2p.Hash, now time.Duration) *deliverySample {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := len(d.samples); n > 0 && now-d.samples[n-1].begunAt < sampleInterval {
		return nil
	}

	sample := &deliverySample{peer: peer, begunAt: now}
	d.samples = slices.DeleteFunc(d.samples, func(old *deliverySample) bool { return old.hasExpired(now) })
	d.samples = append(d.samples, sample)
	return sample
}

// count implements Stats.Sampled and Stats.Undelivered. Only each peer's latest outcome counts.
func (d *deliveries) count(now time.Duration) (sampled, undelivered int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	counted := map[i2p.Hash]bool{}
	for _, s := range slices.Backward(d.samples) {
		hasOutcome := now-s.begunAt >= deliveryTimeout && !s.isCanceled.Load()
		if !hasOutcome || s.hasExpired(now) || counted[s.peer] {
			continue
		}
		counted[s.peer] = true
		if !s.isDelivered.Load() {
			undelivered++
		}
	}
	return len(counted), undelivered
}

// extendSampleLocked adds what has just been written to the sample's beginning, unless beginningTime has passed.
func (st *Stream) extendSampleLocked(now time.Duration) {
	if st.sample != nil && now-st.sample.begunAt < beginningTime {
		st.sample.beginningEnd = st.una + uint32(st.queue.len())
	}
}

// noteDeliveryLocked completes the stream's sample if the peer has acked all data, or its beginning.
func (st *Stream) noteDeliveryLocked() {
	if st.sample == nil {
		return
	}

	age := st.stack.now() - st.sample.begunAt
	hasAckedWindow := st.una >= initialWindow
	hasAckedFirstWrites := age >= beginningTime && st.una >= st.sample.beginningEnd
	if st.buffered == 0 || hasAckedWindow || hasAckedFirstWrites {
		st.sample.isDelivered.Store(age < deliveryTimeout)
		st.sample = nil
	}
}

// cancelSampleLocked withdraws the sample of a stream that ends early.
func (st *Stream) cancelSampleLocked(now time.Duration) {
	if st.sample != nil && now-st.sample.begunAt < cancelTime {
		st.sample.isCanceled.Store(true)
	}
}
