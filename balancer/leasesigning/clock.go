package leasesigning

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

// Date returns the date of a LeaseSet that is signed at now.
func (i *Issuer) Date(now time.Time) time.Time {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.clock.at(now)
}

// Steady is like Date, without the correction from the frontends' clocks.
func (i *Issuer) Steady(now time.Time) time.Time {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.clock.steady(now)
}

// Local converts date from the clock that dates LeaseSets to local time.
func (i *Issuer) Local(date, now time.Time) time.Time { return now.Add(date.Sub(i.Date(now))) }

// CorrectClock makes Date follow the clocks that were reported with SetRouters.
func (i *Issuer) CorrectClock() {
	i.mu.Lock()
	defer i.mu.Unlock()

	offset := i.medianOffsetLocked()
	if offset.Abs() < clockTolerance {
		offset = 0
	}
	if (offset - i.clock.offset).Abs() < clockTolerance {
		return
	}

	i.cfg.Log.Warn("local clock differs from the frontends' clocks; dating LeaseSets by theirs; check NTP",
		"offset", offset.Round(time.Millisecond))
	i.clock.offset = offset
}

// medianOffsetLocked returns the median offset of the frontends' clocks. For an even count it
// returns whichever of the two middle offsets is closer to zero.
func (i *Issuer) medianOffsetLocked() time.Duration {
	var offsets []time.Duration
	for _, routers := range i.routers {
		offsets = append(offsets, routers.Clocks...)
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

// Rewind resets the last committed LeaseSet date if it lies far in the future, and reports whether it did. burst
// is how much further than usual the planner lets dates run ahead. The caller must have the turn, and a frontend
// must have confirmed the clock.
func (i *Issuer) Rewind(ctx context.Context, now time.Time, burst time.Duration) (rewound bool, err error) {
	date := i.Earliest(now)
	issued := i.Issued()
	if !issued.NeedsRewind(date.Add(burst)) {
		return false, nil
	}

	if _, err := i.Apply(ctx, ledger.RewindDate(i.hash, issued.LastSeq, date)); err != nil {
		return false, fmt.Errorf("rewind a LeaseSet date in the future: %w", err)
	}
	i.cfg.Log.Warn("last LeaseSet was dated in the future; continuing from the present; check NTP",
		"date", time.Unix(int64(issued.LastPublished), 0))
	return true, nil
}
