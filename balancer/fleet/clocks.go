package fleet

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
)

// The network is the judge of clocks: it rejects a router whose clock is a minute off. So a clock is proven while its
// router works, however many other machines disagree.

const (
	// maxClockError is the error from which a clock is wrong.
	maxClockError = time.Minute
	// minClockStep is the smallest change of a clock's offset that no delay of a report explains.
	minClockStep = 30 * time.Second
)

// A routerClock is what the reports of a router say of its machine's clock.
type routerClock struct {
	isKnown   bool
	offset    time.Duration // from Config.Uncorrected
	isProven  bool
	wasProven bool // at any time since its last step
}

// noteClockLocked records the clock in a router's report, which is nil if the router has detached.
func (f *Fleet) noteClockLocked(r *router, report *controlpb.RouterReport) {
	if f.config.Uncorrected == nil {
		return
	}

	var c routerClock
	if ms := report.GetClockMs(); ms != 0 {
		c.isKnown = true
		c.offset = time.UnixMilli(ms).Sub(f.config.Uncorrected())
		c.isProven = report.GetSends() && !ctlwire.HasDoubt(report)
		hasStepped := (c.offset - r.clock.offset).Abs() >= minClockStep
		c.wasProven = c.isProven || (r.clock.wasProven && !hasStepped)
	}
	r.clock = c
	f.config.Correct(f.bestOffsetsLocked())
}

// bestOffsetsLocked returns the offsets of the clocks that have the best evidence.
func (f *Fleet) bestOffsetsLocked() []time.Duration {
	if proven := f.provenOffsetsLocked(); len(proven) > 0 {
		return proven
	}
	if steady := f.offsetsLocked(func(c routerClock) bool { return c.wasProven }); len(steady) > 0 {
		return steady
	}
	return f.offsetsLocked(func(c routerClock) bool { return c.isKnown })
}

func (f *Fleet) provenOffsetsLocked() []time.Duration {
	return f.offsetsLocked(func(c routerClock) bool { return c.isProven })
}

func (f *Fleet) offsetsLocked(counts func(routerClock) bool) (offsets []time.Duration) {
	for _, r := range f.routers {
		if counts(r.clock) {
			offsets = append(offsets, r.clock.offset)
		}
	}
	return offsets
}

// ClockErrors returns how far the wrong clocks are ahead, by machine. A machine's clock is wrong if some clocks are
// proven, and none of its routers agrees with any of them.
func (f *Fleet) ClockErrors(machineOf func(router string) string) map[string]time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	proven := f.provenOffsetsLocked()
	if len(proven) == 0 {
		return nil
	}

	closest := map[string]time.Duration{}
	for _, r := range f.routers {
		if !r.clock.isKnown {
			continue
		}
		machine := machineOf(r.name)
		byDistance := func(a, b time.Duration) int {
			return cmp.Compare((r.clock.offset - a).Abs(), (r.clock.offset - b).Abs())
		}
		ahead := r.clock.offset - slices.MinFunc(proven, byDistance)
		if other, ok := closest[machine]; !ok || ahead.Abs() < other.Abs() {
			closest[machine] = ahead
		}
	}
	maps.DeleteFunc(closest, func(_ string, ahead time.Duration) bool { return ahead.Abs() < maxClockError })
	return closest
}

// AllInDoubt reports whether every router that is up may be cut off from the network, by its own frontend's report, as
// when all clocks are wrong. No other owner could then do better.
func (f *Fleet) AllInDoubt() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	isInDoubt := func(r *router) bool { return r.up() && ctlwire.HasDoubt(r.report) }
	mayWork := func(r *router) bool {
		isRunByOwner := r.address == "" // another owner may reach it
		return isRunByOwner || (r.up() && !isInDoubt(r))
	}
	return slices.ContainsFunc(f.routers, isInDoubt) && !slices.ContainsFunc(f.routers, mayWork)
}
