// Package graceful has the one rule for every stop of a service: its Limits, and the Outcome that says whether it
// was clean. It also declares how a stop treats a Destination's streams. Package streaming implements that, and the
// layers that run services use it:
//
//	stop := host.GracefulStop()
//	stop.SetLimit(30 * time.Second)
//	// Cancel the services, and wait for them.
//	stop.Deliver()
//	// Close the host.
//	cuts := stop.Cuts()
//
// It is internal so that these steps are no part of the public API.
package graceful

import "time"

// A Stop follows the streams of one Destination from the beginning of a stop to its end. It is safe for
// concurrent use.
type Stop interface {
	// Begin starts counting Cuts.
	Begin()
	// SetLimit calls Begin, and sets how long streams may continue from now. The streams of peers that
	// no longer answer are reset earlier. Only the first call counts. It must precede the services'
	// cancellation, so that none of their own timers expires before the limit.
	SetLimit(time.Duration)
	// SetLimits is like SetLimit with the drain limit, but lets Deliver wait for Limits.Delivery.
	SetLimits(Limits)
	// Deliver waits until the peers have acknowledged the written data, or until the limit. Data that
	// was written just before the limit gets FlushTimeout.
	Deliver()
	// ResetIdle resets the open streams that have no data to deliver, and returns their number.
	ResetIdle() int
	// Cuts counts the streams that the stop has cut so far.
	Cuts() Cuts
	// PassedOn counts the downloads that it has left to another machine instead.
	PassedOn() int
}

// Cuts counts the streams that were cut while a service used them, or with data still to deliver.
type Cuts struct {
	// Early counts those before the limit, for example because no other machine served meanwhile.
	Early int
	// AtLimit counts those that outlasted the limit.
	AtLimit int
}

// Total returns the number of all cut streams.
func (c Cuts) Total() int { return c.Early + c.AtLimit }

// None is the Stop of a Destination that has no streams.
var None Stop = none{}

type none struct{}

func (none) Begin()                 {}
func (none) SetLimit(time.Duration) {}
func (none) SetLimits(Limits)       {}
func (none) Deliver()               {}
func (none) ResetIdle() int         { return 0 }
func (none) PassedOn() int          { return 0 }
func (none) Cuts() Cuts             { return Cuts{} }
