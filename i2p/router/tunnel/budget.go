package tunnel

import (
	"errors"
	"time"
)

// Each side of a pool has a budget of builds, so that a router in trouble sends no more of them than
// i2pd, which starts up to three for each direction of a pool in ten seconds. A success pays for
// several attempts, so the budget only binds while far more builds fail than is usual. Pools share no
// budget, so that obstructing one does not affect the timing of another.
const (
	// budgetBurst is the number of builds that a side may start without waiting.
	budgetBurst = 20
	// successCredit is the number of builds that a successful one adds to the budget.
	successCredit = 6
	// The budget grows by one build in each neededInterval if visitors depend on the side's next
	// tunnel, and in each spareInterval otherwise.
	neededInterval = 4 * time.Second
	spareInterval  = 12 * time.Second
)

// A budget is a token bucket of builds. The zero value is full.
type budget struct {
	spent     float64 // builds, as of updatedAt
	updatedAt time.Time
}

// take spends one build if there is one, and otherwise returns when there will be.
func (b *budget) take(now time.Time, interval time.Duration) (retryAt time.Time, ok bool) {
	b.spent = max(b.spent-float64(now.Sub(b.updatedAt))/float64(interval), 0)
	b.updatedAt = now
	if excess := b.spent + 1 - budgetBurst; excess > 0 {
		// The jitter keeps the builds of a pool in trouble from having a fixed period.
		return now.Add(time.Duration(excess*float64(interval)) + between(time.Millisecond, interval/2)), false
	}
	b.spent++
	return now, true
}

// settle records the result of a build for which take returned true.
func (b *budget) settle(err error) {
	switch {
	case err == nil:
		b.spent = max(b.spent-successCredit, 0)
	case !reachedNetwork(err):
		b.spent = max(b.spent-1, 0)
	}
}

// reachedNetwork reports whether a build that failed with err may have been seen by other routers.
func reachedNetwork(err error) bool {
	_, refused := errors.AsType[*RefusedError](err)
	return refused || errors.Is(err, ErrNoReply)
}

// takeBuildLocked reports whether the budget of s allows a build now. If not, it passes the time of
// the next one to wakeAt.
func (p *Pool) takeBuildLocked(s *side, now time.Time, wakeAt func(time.Time)) bool {
	interval := spareInterval
	if p.neededLocked(s) {
		interval = neededInterval
	}
	retryAt, ok := s.budget.take(now, interval)
	if !ok {
		wakeAt(retryAt)
	}
	return ok
}

// neededLocked reports whether visitors depend on the next tunnel of s.
func (p *Pool) neededLocked(s *side) bool {
	switch {
	case s.listed || (s == &p.outbound && !p.cfg.Exploratory):
		return true
	case s == &p.reserve || s == &p.stores:
		return false
	}
	return p.pickLocked(s.inbound, func(path *path) bool { return !path.startup }) == nil
}

// resetRetriesLocked lets builds start immediately, after the cause of their failures has gone. It
// keeps up to maxFailures of each side's failures.
func (p *Pool) resetRetriesLocked(maxFailures int) {
	for _, s := range p.sides() {
		s.failures = min(s.failures, maxFailures)
		s.retryAt = time.Time{}
		s.budget = budget{}
	}
}
