// Package capacity accounts for a router's bandwidth. The router divides its bandwidth among its
// Destinations with a Divider, and each Destination limits its sending rate to its share, so that
// no queue builds up in the router.
//
//	divider.Add(destination, capacity.Cost(len(garlic))) // for each message
//	allowed := divider.Share(limit - transit)            // bytes per second
//
// This package is unsupported: any release may change, move or delete it.
package capacity

import (
	"math"
	"sync"
	"time"
)

// Cost returns the number of bytes needed to send a garlic message of the given size between
// routers, counting whole tunnel messages and the transport's framing.
func Cost(garlic int) int {
	const headers, payload, onWire = 56, 996, 1060
	return (garlic + headers + payload - 1) / payload * onWire
}

// A Meter measures a rate over about the last two seconds. The zero value is ready to use. It is not
// safe for concurrent use.
type Meter struct {
	rate float64
	at   time.Time
}

// MeterSeconds is the time constant of a Meter.
const MeterSeconds = 2

// Add counts n bytes.
func (m *Meter) Add(now time.Time, n float64) { m.rate = m.Rate(now) + n/MeterSeconds }

// Rate returns bytes per second.
func (m *Meter) Rate(now time.Time) float64 {
	if passed := now.Sub(m.at); passed >= 20*time.Millisecond {
		m.rate *= math.Exp(-passed.Seconds() / MeterSeconds)
		m.at = now
	}
	return m.rate
}

// A Divider finds the max-min fair share of a rate: users that want less keep what they use, and the
// others get equal parts of the rest. The zero value is ready to use.
type Divider[User comparable] struct {
	mu    sync.Mutex
	since time.Time
	used  map[User]int // bytes that each user has used in the current interval
	// These fields hold the results of the last interval. A heavy user used at least three quarters
	// as much as the largest user.
	users, heavy int
	lightRate    float64 // total rate of the users that were not heavy
}

const divideInterval = time.Second

// Add counts n bytes for user.
func (d *Divider[User]) Add(user User, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.advanceLocked()
	d.used[user] += n
}

// Share returns how many of total bytes per second any one user may take.
func (d *Divider[User]) Share(total int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.advanceLocked(); d.users == 0 {
		return total
	}
	return max((total-int(d.lightRate))/d.heavy, total/d.users, 1)
}

func (d *Divider[User]) advanceLocked() {
	passed := time.Since(d.since)
	if passed < divideInterval {
		return
	}
	maxUsed := 0
	for _, n := range d.used {
		maxUsed = max(maxUsed, n)
	}
	d.users = len(d.used)
	d.heavy = 0
	d.lightRate = 0
	for _, n := range d.used {
		if n >= maxUsed/4*3 {
			d.heavy++
		} else {
			d.lightRate += float64(n) / passed.Seconds()
		}
	}
	d.used = map[User]int{}
	d.since = time.Now()
}
