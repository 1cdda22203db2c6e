// Package starvation detects that this process gets too little processor time, by how late its timers fire.
// It does not find the cause, which may be a CPU quota, other programs, swapping or a busy hypervisor.
//
//	var d starvation.Detector
//	go d.Run(ctx)
//	delay, starved := d.Starved()
package starvation

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

const (
	// meanInterval is the mean duration of a timer. The durations are random, because a fixed one could match
	// the period of a quota, and always end while the process may run.
	meanInterval = time.Second
	// lateDelay is the delay from which a timer is late.
	lateDelay = 100 * time.Millisecond
	// window is the time over which the timers are judged.
	window = time.Minute
	// maxWeight is the most that one timer counts for, so that a single pause decides nothing.
	maxWeight = 5 * time.Second
	// Starvation begins when late timers fill beginWeight of the window, and ends below endWeight.
	beginWeight = window * 2 / 3
	endWeight   = window / 3
)

// A Detector follows the timers of this process. The zero value is ready for Run.
type Detector struct {
	samples []sample     // the last window, oldest first; owned by Run
	delay   atomic.Int64 // the result of Starved, or 0
}

// A sample is one timer.
type sample struct {
	weight time.Duration // how long it took, up to maxWeight
	delay  time.Duration // the part of weight by which it was overdue
}

// Run measures until ctx is canceled. It uses the monotonic clock, so a step of the wall clock has no effect.
func (d *Detector) Run(ctx context.Context) {
	for {
		interval := meanInterval/2 + rand.N(meanInterval)
		start := time.Now()
		if !retry.Sleep(ctx, interval) {
			return
		}

		d.record(interval, time.Since(start))
	}
}

// Starved reports whether most timers of the last minute were late, and their mean delay if so.
func (d *Detector) Starved() (delay time.Duration, starved bool) {
	delay = time.Duration(d.delay.Load())
	return delay, delay > 0
}

// record adds a timer that was set to interval, and fired after took.
func (d *Detector) record(interval, took time.Duration) {
	weight := min(took, maxWeight)
	d.samples = lastWindow(append(d.samples, sample{weight, weight - interval}))

	var lateWeight, delays time.Duration
	late := 0
	for _, s := range d.samples {
		if s.delay >= lateDelay {
			lateWeight += s.weight
			delays += s.delay
			late++
		}
	}

	switch _, wasStarved := d.Starved(); {
	case lateWeight < endWeight:
		d.delay.Store(0)
	case lateWeight >= beginWeight, wasStarved:
		d.delay.Store(int64(delays) / int64(late))
	}
}

// lastWindow returns the newest samples that fill the window.
func lastWindow(samples []sample) []sample {
	var total time.Duration
	for i := len(samples) - 1; i > 0; i-- {
		total += samples[i].weight
		if total >= window {
			return samples[i:]
		}
	}
	return samples
}
