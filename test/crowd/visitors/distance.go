package main

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/netprofile"
)

// A distance stands for the tunnels between one visitor and the site.
//
// A message must be decrypted when it reaches the shared router, or the session would not recognise the ones that follow.
// So the whole round trip delays outbound messages. Inbound ones wait only for queues, jitter and pauses.
type distance struct {
	outbound, inbound delayLine

	mu          sync.Mutex
	path        *netprofile.Path
	lastArrival time.Time // of the messages to the visitor
}

// send calls transmit when a message of the given size has passed the tunnels, unless they lose it.
func (d *distance) send(size int, transmit func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if arrival, delivered := d.path.ToSite(time.Now(), size); delivered {
		d.outbound.add(arrival.Add(d.path.RoundTrip()/2), transmit)
	}
}

// admit reports whether a message of the given size reaches the visitor.
func (d *distance) admit(size int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	arrival, delivered := d.path.ToVisitor(time.Now(), size)
	if delivered {
		d.lastArrival = arrival.Add(-d.path.RoundTrip() / 2)
	}
	return delivered
}

// onArrival calls f when the last admitted message has arrived.
func (d *distance) onArrival(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inbound.add(d.lastArrival, f)
}

// A delayLine calls functions in order, each at its time or later. Its user serialises calls of add.
type delayLine struct {
	previous chan struct{} // closed when the latest function has returned; nil before the first
}

func (l *delayLine) add(due time.Time, f func()) {
	previous, done := l.previous, make(chan struct{})
	l.previous = done
	time.AfterFunc(time.Until(due), func() {
		defer close(done)
		if previous != nil {
			<-previous
		}
		f()
	})
}
