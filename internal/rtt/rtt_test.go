package rtt

import (
	"testing"
	"time"
)

func TestEstimator(t *testing.T) {
	const ms = time.Millisecond
	var e Estimator
	if e.Smoothed() != 0 || e.Timeout(time.Second) != time.Second {
		t.Errorf("without samples: smoothed %v, timeout %v; want 0s, 1s", e.Smoothed(), e.Timeout(time.Second))
	}
	for _, step := range []struct{ sample, smoothed, timeout time.Duration }{
		{800 * ms, 800 * ms, 2400 * ms},
		{1600 * ms, 900 * ms, 2900 * ms},
		{100 * ms, 800 * ms, 3100 * ms},
	} {
		e.Add(step.sample)
		if e.Smoothed() != step.smoothed || e.Timeout(0) != step.timeout {
			t.Errorf("after %v: smoothed %v, timeout %v; want %v, %v", step.sample, e.Smoothed(), e.Timeout(0), step.smoothed, step.timeout)
		}
	}
}
