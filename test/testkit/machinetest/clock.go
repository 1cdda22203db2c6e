package machinetest

import (
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// A clock is a machine's wall clock. Its offsets are time.Durations.
type clock struct {
	offset atomic.Int64
	// leaderOffset follows offset while the machine does not lead. A real leader reads the monotonic clock, on which a
	// step has no effect.
	leaderOffset atomic.Int64
	wrongSince   time.Time // zero unless it refuses visitors; guarded by World.mu
}

func (c *clock) now() time.Time       { return time.Now().Add(time.Duration(c.offset.Load())) }
func (c *clock) leaderNow() time.Time { return time.Now().Add(time.Duration(c.leaderOffset.Load())) }

// SetClock sets how far the machine's clock is ahead. From a minute on, its edge reaches no peer.
func (m *Machine) SetClock(offset time.Duration) {
	if m.clock.offset.Swap(int64(offset)) == int64(offset) {
		return
	}
	m.w.Logf("the clock of %s is %v ahead", m.Name, offset)

	isWrong := m.HasWrongClock()
	m.Edge.SetClockWrong(isWrong)
	m.update(func() {
		if !m.ClockRefusesVisitors() {
			m.clock.wrongSince = time.Time{}
		} else if m.clock.wrongSince.IsZero() {
			m.clock.wrongSince = time.Now()
		}
	})

	if !m.followClock() {
		m.w.running.Go(func() {
			for retry.Sleep(m.w.t.Context(), checkInterval) && !m.followClock() {
			}
		})
	}
}

// followClock updates leaderOffset, unless the machine leads. It reports whether it has.
func (m *Machine) followClock() bool {
	if node := m.Node(); node != nil && node.Store().Leader().Self {
		return false
	}
	m.clock.leaderOffset.Store(m.clock.offset.Load())
	return true
}

// HasWrongClock reports whether the machine's clock is a minute or more off.
func (m *Machine) HasWrongClock() bool {
	return time.Duration(m.clock.offset.Load()).Abs() >= time.Minute
}

// ClockRefusesVisitors reports whether the machine's clock is two minutes or more off.
func (m *Machine) ClockRefusesVisitors() bool {
	return time.Duration(m.clock.offset.Load()).Abs() >= 2*time.Minute
}

// hasFailedForClockLocked reports whether a wrong clock, alone or after a failed application, has lasted for failoverDelay.
func (m *Machine) hasFailedForClockLocked(s *Site) bool {
	since := m.clock.wrongSince
	if since.IsZero() {
		return false
	}
	return time.Since(since) >= failoverDelay || m.applicationLocked(s).hasFailedLocked(failoverDelay)
}
