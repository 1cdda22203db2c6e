package streaming

import (
	"testing"
	"time"
)

const testRTT = 1400 * time.Millisecond

// rounds acknowledges a full window in each of n round trips. Nine packets out of ten are delayed
// by jitter.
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

// TestJitterDoesNotSlowTheStart checks that jitter is not mistaken for a queue during startup.
// Jitter is normal, because hops batch messages and i2pd delays acks.
func TestJitterDoesNotSlowTheStart(t *testing.T) {
	steady, jittery := newCongestion(), newCongestion()
	steady.rounds(time.Minute, 4, 0)
	jittery.rounds(time.Minute, 4, testRTT/8)
	if steady.window < 95 || jittery.window < steady.window {
		t.Errorf("window after four round trips = %.0f, and %.0f with jitter; want at least 95, and no less with jitter", steady.window, jittery.window)
	}
}

// TestSpuriousLossIsUndone checks that a packet that was merely reordered reduces neither the
// window nor its growth, unless the path has a queue.
func TestSpuriousLossIsUndone(t *testing.T) {
	for _, queued := range []int{0, 1} {
		c := newCongestion()
		now := c.rounds(time.Minute, 3, 0)
		before := c.window
		c.queuedPeriods = queued
		c.onLoss(now, now-testRTT, 20)
		c.undoCut()
		if restored := c.window == before; restored != (queued == 0) || c.growth != startGrowth {
			t.Errorf("%d periods with a queue: window = %.0f (was %.0f), growth = %v; want startGrowth, and the window restored only without a queue", queued, c.window, before, c.growth)
		}
	}
}

// TestFailedTrialKeepsTheWindow checks that silence on a trial path preserves the window for the
// return to the previous path, and that further silence resets it.
func TestFailedTrialKeepsTheWindow(t *testing.T) {
	f := &flow{bundle: new(bundle), congestion: newCongestion()}
	now := f.rounds(time.Minute, 3, 0)
	f.switchedAt = now
	f.leavePath(now)
	before := f.window
	if f.noteSilence(now + testRTT); f.window != before {
		t.Errorf("window after the trial = %.0f, want %.0f", f.window, before)
	}
	if f.noteSilence(now + 3*testRTT); f.window != minWindow {
		t.Errorf("window after further silence = %.0f, want %d", f.window, minWindow)
	}
}

// TestTransfersKeepTheirShare checks that a window does not yield entirely to another sender's
// standing queue, and keeps more of it for more transfers, as i2pd's separate windows do.
func TestTransfersKeepTheirShare(t *testing.T) {
	for bulk, want := range map[int]float64{1: minDelayWindow, 8: 8 * minTransferWindow, 100: maxWeight * minTransferWindow} {
		c := newCongestion()
		c.bulk = bulk
		now := c.rounds(time.Minute, 4, 0)
		for range 50 {
			c.endPeriod(now, delivery{sentAt: now, rtt: 20 * testRTT, flight: int(c.window)})
		}
		if c.window < want || c.window > 1.5*want {
			t.Errorf("%d transfers: window = %.0f behind a long queue, want about %.0f", bulk, c.window, want)
		}
	}
}

// TestRestartLeavesEachTransferAWindow checks that parallel transfers need not share the window of one after a silence.
func TestRestartLeavesEachTransferAWindow(t *testing.T) {
	c := newCongestion()
	c.bulk = maxWeight
	c.restart(time.Second)
	c.onAck(2*time.Second, delivery{sentAt: time.Second, rtt: time.Second, flight: 1}, 1)
	if c.window < maxWeight*minWindow {
		t.Errorf("window after the first ack = %v, want at least %d", c.window, maxWeight*minWindow)
	}
}
