package balancer

import (
	"context"
	"slices"
	"time"
)

// Another program can take a Destination over, on other routers and with another key, and no
// visitor notices:
//
//	publishing --Retire--> serving its visitors
//
// The successor has tunnels before it has this balancer retire. From then on only the successor
// publishes. The routers here get per-router LeaseSets for as long as they run, so that visitors
// stay while they come back within Policy.OwnLife; after that they look the Destination up, and
// find the successor.
//
// A visitor follows the newest LeaseSet that it sees. If it looks the Destination up while it
// still uses a stream here, the per-router LeaseSet has to be newer, or the stream's packets go to
// a program that does not know it. So the successor says the date of each LeaseSet that it
// publishes, and the next ones here are later.
//
// A router that is member and publisher publishes whatever it gets: i2pd does even if it is told
// not to any more. Its LeaseSets have to be older, so that floodfills refuse them.

// behind is how much older than the successor's LeaseSets those are that a router publishes in
// spite of all. Each one needs a date of its own until the successor publishes again.
const behind = 30 * time.Second

// Retire has another program publish the Destination's LeaseSets from now on. The next of these is
// to be dated published: Retire returns that, or a later date, which it then must have. It is
// called again before each. Nothing makes the Balancer publish again but a restart.
func (b *Balancer) Retire(published time.Time) time.Time {
	if own := b.own.Load(); own != nil {
		defer own.Retire()
	}
	b.issuing.Lock() // a LeaseSet that is on its way is older then
	defer b.issuing.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	next := time.Unix(int64(b.issued().LastPublished), 0).Add(time.Second)
	older := b.publishesAnywayLocked()
	if older {
		next = next.Add(behind)
	}
	if b.successor.IsZero() {
		b.log.Info("another program publishes the Destination from now on: the visitors that are here are served")
	}
	if b.successor.IsZero() || !older {
		b.renewAllLocked()
	}
	b.successor = later(published.Truncate(time.Second), next)
	b.merged, b.netDB = nil, netDB{}
	b.wake()
	return b.successor
}

// Retired reports whether another program publishes the Destination's LeaseSets: see Retire.
func (b *Balancer) Retired() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.successor.IsZero()
}

// publishesAnywayLocked reports whether a serving router publishes what it gets.
func (b *Balancer) publishesAnywayLocked() bool {
	return b.countLocked(func(f *frontend) bool { return f.member && f.publisher }) > 0
}

// leastDateLocked returns the least `published` of the next LeaseSet. It is at least one second
// after the last in any case.
func (b *Balancer) leastDateLocked(now time.Time) time.Time {
	date := b.dateLocked(now)
	switch {
	case b.successor.IsZero():
		return later(date, b.granted)
	case b.publishesAnywayLocked():
		return earlier(date, b.successor.Add(-behind))
	}
	return later(date, b.successor.Add(2*time.Second)) // the successor's fallback is one second newer
}

// retirePredecessor has the program that published before stop, if a LeaseSet is to be published.
// One that does not answer cannot hold the site up: it is asked again before the next.
func (b *Balancer) retirePredecessor(ctx context.Context, pending []pendingLeaseSet, now time.Time) {
	if b.cfg.Predecessor == nil || !slices.ContainsFunc(pending, pendingLeaseSet.merged) {
		return
	}
	b.mu.Lock()
	_, published := b.issued().Next(b.leastDateLocked(now))
	b.mu.Unlock()
	granted, err := b.cfg.Predecessor(ctx, time.Unix(int64(published), 0))
	if err != nil {
		b.log.Warn("the program that published the Destination before does not stop", "error", err)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.granted = granted
}
