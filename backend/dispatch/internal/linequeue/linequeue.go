// Package linequeue detects that a site's pages have filled the line of its owner.
//
// A queue on that line delays the owner's pings to all other machines. But so do longer routes, downloads
// and other programs, against which refusing visits does not help. The line therefore counts as full only if the
// pages also exceed what it has carried without a delay. "The owner's uplink" in i2p/streaming/DESIGN.md has the reasons.
//
//	var d linequeue.Detector
//	d.Sent(packet)            // for each packet of a stream
//	d.Update(now, roundTrips) // about twice a second
//	if d.IsFull() { ... }
package linequeue

import (
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p/capacity"
)

const (
	// A crowd shows as an excess of minExcess while the pings are delayed. For crowdMemory after that, the
	// delay alone means that the line is full: refusals end the excess long before the queue has emptied.
	minExcess   = 3 * time.Second
	crowdMemory = 20 * time.Second
	// After maxFullTime without a break, the delay that refusals have not removed becomes the usual one.
	maxFullTime = 50 * time.Second
	// A delay of longDelay is too long for a change of routes, so longCrowdMemory applies.
	longDelay       = 500 * time.Millisecond
	longCrowdMemory = 45 * time.Second
	// A delay of ownDelay is longer than most modems' queues, which another program can fill. It restarts maxFullTime.
	ownDelay = time.Second
	// pagePackets is the number of packets after which a stream counts as a download. They carry about 100 kB.
	pagePackets = 60
)

// A Detector watches one site's use of its owner's uplink. The zero value is ready to use. Only one goroutine
// may call Update; the other methods are safe for concurrent use.
type Detector struct {
	pageBytes, downloadBytes atomic.Int64 // since the last Update
	isFull                   atomic.Bool

	updatedAt time.Time
	delay     time.Duration // of the pings
	crowdAt   time.Time     // when a crowd last showed
	futileAt  time.Time     // when maxFullTime ends
	pings     pings
	pages     pages
}

// Sent counts an outgoing packet of the streaming protocol.
func (d *Detector) Sent(packet []byte) {
	const sequenceOffset = 8
	if len(packet) < sequenceOffset+4 {
		return
	}

	cost := int64(capacity.Cost(len(packet))) // even a refusal takes a whole tunnel message
	if binary.BigEndian.Uint32(packet[sequenceOffset:]) <= pagePackets {
		d.pageBytes.Add(cost)
	} else {
		d.downloadBytes.Add(cost)
	}
}

// IsFull reports whether pages had filled the line at the last Update.
func (d *Detector) IsFull() bool { return d.isFull.Load() }

// Update judges the line by the current round trip to each machine.
func (d *Detector) Update(now time.Time, roundTrips map[string]time.Duration) {
	switch {
	case now.After(d.futileAt):
		d.pings.forgetBefore(now.Add(pingLag - maxFullTime))
	case d.hasCrowd(now):
		d.pings.forgetBefore(now.Add(-pingMemoryInCrowd))
	default:
		d.pings.forgetBefore(now.Add(-pingMemory))
	}
	d.delay = d.pings.update(now, roundTrips)
	isDelayed := d.delay > 0

	latest := interval{
		duration:      now.Sub(d.updatedAt),
		pageBytes:     float64(d.pageBytes.Swap(0)),
		downloadBytes: float64(d.downloadBytes.Swap(0)),
		wasDelayed:    isDelayed,
	}
	if !d.updatedAt.IsZero() {
		d.pages.add(latest, d.assumedRate(now))
	}
	d.updatedAt = now

	if isDelayed && d.pages.excess >= minExcess {
		d.crowdAt = now
	}
	isFull := isDelayed && d.hasCrowd(now)
	if !isFull || d.delay >= ownDelay {
		d.futileAt = now.Add(maxFullTime)
	}
	d.isFull.Store(isFull)
}

// assumedRate returns what the line carries at least, in bytes per second.
func (d *Detector) assumedRate(now time.Time) float64 {
	if d.hasCrowd(now) {
		return minRateInCrowd
	}
	return minRate
}

func (d *Detector) hasCrowd(now time.Time) bool {
	if d.delay >= longDelay {
		return now.Sub(d.crowdAt) < longCrowdMemory
	}
	return now.Sub(d.crowdAt) < crowdMemory
}
