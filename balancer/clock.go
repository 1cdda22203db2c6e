package balancer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
)

// clockTolerance is how far the frontends' clocks may differ from the local clock before LeaseSets
// are dated by the frontends' clocks. NTP keeps machines closer together than this, and routers and
// visitors tolerate a larger difference.
const clockTolerance = 5 * time.Second

// A clock dates LeaseSets. It starts from the wall clock and then follows the monotonic clock, so
// steps of the system time have no effect. This matters because the published date must increase:
// after a date far in the future, floodfills refuse all later LeaseSets until the date is rewound.
// If the frontends' clocks disagree with this clock, it follows the frontends. Their clocks can be
// trusted, since a router whose clock is off by a minute cannot build tunnels.
type clock struct {
	base   time.Time     // includes a monotonic reading
	offset time.Duration // correction derived from the frontends' clocks
}

func newClock(now time.Time) clock { return clock{base: now} }

// steady returns the clock's time at now, without the correction from the frontends' clocks.
func (c clock) steady(now time.Time) time.Time { return c.base.Round(0).Add(now.Sub(c.base)) }

// at returns the date of a LeaseSet that is signed at now.
func (c clock) at(now time.Time) time.Time { return c.steady(now).Add(c.offset) }

// dateLocked returns the date of a LeaseSet that is signed at now.
func (b *Balancer) dateLocked(now time.Time) time.Time { return b.clock.at(now) }

// localLocked converts date from the clock that dates LeaseSets to local time.
func (b *Balancer) localLocked(date, now time.Time) time.Time {
	return now.Add(date.Sub(b.dateLocked(now)))
}

// noteClockLocked records a frontend's clock reading. The reading lags behind the frontend's real
// clock by the message's transit time.
func (b *Balancer) noteClockLocked(f *frontend, clockMs int64, now time.Time) {
	if clockMs == 0 {
		return
	}
	f.clockKnown = true
	f.clockOffset = time.UnixMilli(clockMs).Sub(b.clock.steady(now))
	b.correctClockLocked()
}

// setRouterClocks implements fleet.Config.Correct.
func (b *Balancer) setRouterClocks(offsets []time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fleet.Load() != nil {
		b.routerClocks = offsets
		b.correctClockLocked()
	}
}

// uncorrectedDate implements fleet.Config.Uncorrected.
func (b *Balancer) uncorrectedDate() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.clock.steady(b.cfg.Now())
}

// date returns the corrected time.
func (b *Balancer) date() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.dateLocked(b.cfg.Now())
}

func (b *Balancer) correctClockLocked() {
	offset := b.medianOffsetLocked()
	if offset.Abs() < clockTolerance {
		offset = 0
	}
	if (offset - b.clock.offset).Abs() < clockTolerance {
		return
	}
	b.log.Warn("local clock differs from the frontends' clocks; dating LeaseSets by theirs; check NTP",
		"offset", offset.Round(time.Millisecond))
	b.clock.offset = offset
}

// unconfirmedTolerance is how far the clock may differ from the date of an earlier leader's last
// LeaseSet while no frontend has confirmed the clock. A working service issues a LeaseSet every few
// seconds.
const unconfirmedTolerance = 30 * time.Second

// canDateLocked reports whether the clock can be trusted to date LeaseSets.
func (b *Balancer) canDateLocked(now time.Time, issued ledger.Destination) bool {
	if b.countLocked(func(f *frontend) bool { return f.attached }) > 0 {
		return true
	}
	return b.dateLocked(now).Sub(time.Unix(int64(issued.LastPublished), 0)).Abs() < unconfirmedTolerance
}

// rewind resets the last committed LeaseSet date if it lies far in the future. It does so only
// after a frontend has confirmed the clock.
func (b *Balancer) rewind(ctx context.Context, now time.Time) error {
	b.mu.Lock()
	date := b.earliestDateLocked(now)
	// An Onelease router reports its clock with its leases.
	confirmed := b.fleet.Load() != nil || b.countLocked(func(f *frontend) bool { return f.attached && f.clockKnown }) > 0
	burst := time.Duration(2*len(b.frontends)) * time.Second // the first LeaseSets ignore MaxAhead
	b.mu.Unlock()
	issued := b.issued()
	if !confirmed || !issued.NeedsRewind(date.Add(burst)) {
		return nil
	}
	if _, err := b.apply(ctx, ledger.RewindDate(b.hash, issued.LastSeq, date)); err != nil {
		return fmt.Errorf("rewind a LeaseSet date in the future: %w", err)
	}
	b.log.Warn("last LeaseSet was dated in the future; continuing from the present; check NTP",
		"date", time.Unix(int64(issued.LastPublished), 0))
	b.mu.Lock()
	defer b.mu.Unlock()
	b.renewAllLocked()
	return nil
}

// medianOffsetLocked returns the median offset of the frontends' clocks. For an even count it
// returns whichever of the two middle offsets is closer to zero.
func (b *Balancer) medianOffsetLocked() time.Duration {
	offsets := slices.Clone(b.routerClocks)
	for _, f := range b.frontends {
		if f.attached && f.clockKnown {
			offsets = append(offsets, f.clockOffset)
		}
	}
	if len(offsets) == 0 {
		return 0
	}
	slices.Sort(offsets)
	low, high := offsets[(len(offsets)-1)/2], offsets[len(offsets)/2]
	if low.Abs() <= high.Abs() {
		return low
	}
	return high
}
