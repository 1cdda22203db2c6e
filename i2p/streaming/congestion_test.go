package streaming

import (
	"testing"
	"time"
)

const testRTT = 1400 * time.Millisecond

// rounds acks a full window in each of n round trips. All packets but every tenth are late by jitter.
func (c *congestion) rounds(now time.Duration, n int, jitter time.Duration) time.Duration {
	for range n {
		window := int(c.window)
		for i := range window {
			now += testRTT / time.Duration(window)
			d := delivery{rtt: testRTT, flight: window}
			if i%10 != 0 {
				d.rtt, d.excess = testRTT+jitter, jitter
			}
			d.sentAt = now - d.rtt
			c.onAck(now, d, 1)
		}
	}
	return now
}

// Hops batch messages and i2pd delays acks. That is no queue, and does not slow the start down.
func TestJitterDoesNotSlowTheStart(t *testing.T) {
	even, jittery := newCongestion(), newCongestion()
	even.rounds(time.Minute, 4, 0)
	jittery.rounds(time.Minute, 4, testRTT/8)
	if even.window < 95 || jittery.window < even.window {
		t.Errorf("a window of %.0f after four round trips, and %.0f with jitter", even.window, jittery.window)
	}
}

// A packet that was only overtaken costs neither window nor growth, unless the path has a queue.
func TestSpuriousLossIsUndone(t *testing.T) {
	for _, queued := range []int{0, 1} {
		c := newCongestion()
		now := c.rounds(time.Minute, 3, 0)
		before := c.window
		c.queued = queued
		c.onLoss(now, now-testRTT, 20)
		c.undoCut()
		if restored := c.window == before; restored != (queued == 0) || c.growth != startGrowth {
			t.Errorf("%d periods with a queue: window %.0f of %.0f, growth %v", queued, c.window, before, c.growth)
		}
	}
}

// Silence on a path that was only tried keeps the window for the way back. Further silence does not.
func TestFailedTrialKeepsTheWindow(t *testing.T) {
	f := &flow{congestion: newCongestion()}
	now := f.rounds(time.Minute, 3, 0)
	f.switchedAt = now
	f.leavePath(now)
	before := f.window
	if f.noteSilence(now + testRTT); f.window != before {
		t.Errorf("a window of %.0f after the trial, want %.0f", f.window, before)
	}
	if f.noteSilence(now + 3*testRTT); f.window != minWindow {
		t.Errorf("a window of %.0f after more silence, want %d", f.window, minWindow)
	}
}
