// Package rtt estimates a round-trip time from samples, as RFC 6298 does, so that timeouts follow
// the network instead of being constants.
//
//	var e rtt.Estimator
//	e.Add(time.Since(sent))
//	timeout := min(max(e.Timeout(3*time.Second), minTimeout), maxTimeout)
package rtt

import "time"

// An Estimator holds a smoothed round-trip time and its variation. The zero value has no samples.
// It is not safe for concurrent use.
type Estimator struct {
	smoothed, variation time.Duration
}

// Add records a sample.
func (e *Estimator) Add(sample time.Duration) {
	sample = max(sample, time.Microsecond) // zero means no sample
	if e.smoothed == 0 {
		e.smoothed = sample
		e.variation = sample / 2
		return
	}
	e.variation += ((e.smoothed - sample).Abs() - e.variation) / 4
	e.smoothed += (sample - e.smoothed) / 8
}

// Smoothed returns the smoothed round-trip time, or 0 before the first sample.
func (e *Estimator) Smoothed() time.Duration { return e.smoothed }

// Timeout returns the time after which a reply is overdue, or initial before the first sample.
// Callers apply their own bounds.
func (e *Estimator) Timeout(initial time.Duration) time.Duration {
	if e.smoothed == 0 {
		return initial
	}
	return e.smoothed + 4*e.variation
}
