package rtt

import (
	"cmp"
	"time"
)

// A WindowedMin tracks the smallest sample of the current and the previous interval. The zero value
// has no samples.
type WindowedMin struct{ current, previous, since time.Duration }

// Add records a positive sample, and returns the new minimum. now is the time since an arbitrary
// fixed instant.
func (m *WindowedMin) Add(sample, interval, now time.Duration) time.Duration {
	if m.current == 0 || now-m.since > interval {
		*m = WindowedMin{sample, cmp.Or(m.current, sample), now}
	}
	m.current = min(m.current, sample)
	return m.Get()
}

// Get returns the minimum, or 0 before the first sample.
func (m *WindowedMin) Get() time.Duration { return min(m.current, m.previous) }
