package netprofile

import (
	"math/rand/v2"
	"time"
)

// maxQueueDelay is the longest that a message waits for a visitor's tunnel. Later ones are dropped,
// since I2NP messages expire after about that time.
const maxQueueDelay = 8 * time.Second

// A Path is the four tunnels between a site and one visitor. It keeps the order of the messages in
// each direction. It is not safe for concurrent use.
type Path struct {
	profile   Profile
	random    *rand.Rand
	roundTrip time.Duration
	redrawAt  time.Time
	rate      float64 // bytes per second; zero means no limit

	toVisitor, toSite direction
}

// A direction is one outbound and one inbound tunnel.
type direction struct {
	id          uint64 // selects the pauses
	free        time.Time
	jitter      time.Duration
	jitterUntil time.Time
	lastArrival time.Time
}

// NewPath draws the path of a visitor that appears at the given time. The same seed gives the same path.
func (p Profile) NewPath(seed uint64, now time.Time) *Path {
	random := rand.New(rand.NewPCG(seed, 0))
	return &Path{
		profile:   p,
		random:    random,
		roundTrip: p.DrawRoundTrip(random),
		redrawAt:  now.Add(time.Duration(random.Float64() * float64(p.RedrawInterval))),
		rate:      p.DrawRate(random),
		toVisitor: direction{id: random.Uint64()},
		toSite:    direction{id: random.Uint64()},
	}
}

// RoundTrip returns the path's current round trip, without jitter, pauses and queues.
func (p *Path) RoundTrip() time.Duration { return p.roundTrip }

// ToVisitor returns when a message of size bytes arrives that the site sends at the given time.
func (p *Path) ToVisitor(at time.Time, size int) (arrival time.Time, delivered bool) {
	return p.pass(&p.toVisitor, at, size)
}

// ToSite returns when a message of size bytes arrives that the visitor sends at the given time.
func (p *Path) ToSite(at time.Time, size int) (arrival time.Time, delivered bool) {
	return p.pass(&p.toSite, at, size)
}

func (p *Path) pass(d *direction, at time.Time, size int) (arrival time.Time, delivered bool) {
	p.redraw(at)
	if p.rate > 0 {
		if d.free.Sub(at) > maxQueueDelay {
			return at, false
		}
		d.free = later(d.free, at).Add(time.Duration(float64(size) / p.rate * float64(time.Second)))
		at = d.free
	}
	if p.random.Float64() < p.profile.Loss {
		return at, false
	}

	if at.After(d.jitterUntil) {
		d.jitter = p.exponential(p.profile.Jitter / 2)
		d.jitterUntil = at.Add(p.exponential(time.Second))
	}
	at = p.profile.AfterPause(at, d.id, 2*HopsPerTunnel)
	d.lastArrival = later(at.Add(p.roundTrip/2+d.jitter), d.lastArrival.Add(time.Microsecond))
	return d.lastArrival, true
}

// redraw gives the path another round trip when that is due.
func (p *Path) redraw(now time.Time) {
	if p.profile.RedrawInterval == 0 || now.Before(p.redrawAt) {
		return
	}
	p.roundTrip = p.profile.DrawRoundTrip(p.random)
	p.redrawAt = now.Add(p.profile.RedrawInterval)
}

func (p *Path) exponential(mean time.Duration) time.Duration {
	return time.Duration(float64(mean) * p.random.ExpFloat64())
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
