package linequeue

import (
	"math"
	"time"
)

const (
	// The rate of pages is measured over periods of rateInterval.
	rateInterval = 10 * time.Second
	// Each period without a delay multiplies the carried rate by rateDecay, which halves it in about ten minutes.
	rateDecay = 0.99
	// minRate is what any line is assumed to carry, in bytes per second, so a site that sends less begins no alarm.
	// Once a crowd has shown, minRateInCrowd applies: the few pages that are still admitted must keep the alarm.
	minRate        = 60_000
	minRateInCrowd = 10_000
	// maxExcess limits how long a past burst counts.
	maxExcess = 10 * time.Second
	// pingLag is about how long a queue needs to show in the pings. An excess that does not show fades in that time.
	pingLag = 3 * time.Second
)

// An interval is what a site has sent during some time.
type interval struct {
	duration                 time.Duration
	pageBytes, downloadBytes float64
	wasDelayed               bool // at any moment
}

// pages compares a site's pages with what the line is known to carry.
type pages struct {
	// carried is the highest recent rate of pages that has caused no delay, in bytes per second.
	carried float64
	// excess is the queue that the pages would have on a line with that rate. The real line is at least
	// as fast, so without an excess they cause no queue.
	excess time.Duration

	current, previous interval // periods of rateInterval
}

// add accounts for an interval. The line is assumed to carry at least assumedRate, in bytes per second.
func (p *pages) add(latest interval, assumedRate float64) {
	if !latest.wasDelayed {
		p.excess = time.Duration(float64(p.excess) * math.Exp(-latest.duration.Seconds()/pingLag.Seconds()))
	}
	// Downloads begin like pages, and later give way to them, so their bytes offset those of pages.
	bytes := latest.pageBytes - latest.downloadBytes
	needed := time.Duration(bytes / max(p.carried, assumedRate) * float64(time.Second))
	p.excess = min(max(p.excess+needed-latest.duration, 0), maxExcess)

	p.current.duration += latest.duration
	p.current.pageBytes += latest.pageBytes
	p.current.wasDelayed = p.current.wasDelayed || latest.wasDelayed
	if p.current.duration >= rateInterval {
		p.endPeriod()
	}
}

// endPeriod learns the rate of the previous period. The current one's pages may have a queue that has not shown yet.
func (p *pages) endPeriod() {
	if p.previous.duration > 0 && !p.previous.wasDelayed && !p.current.wasDelayed {
		p.carried = max(p.carried*rateDecay, p.previous.pageBytes/p.previous.duration.Seconds())
	}
	p.previous = p.current
	p.current = interval{}
}
