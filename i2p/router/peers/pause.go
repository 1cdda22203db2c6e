package peers

import (
	"maps"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A penalized peer remains a last resort, but one that keeps refusing is not asked at all for a
// while. The pause doubles with each consecutive refusal, between these bounds.
const (
	minPause = 2 * time.Second
	maxPause = 2 * time.Minute
	// streakLifetime is how long after its last pause a peer's refusals are forgotten.
	streakLifetime = 10 * time.Minute
)

// A streak is a peer's consecutive refusals.
type streak struct {
	pause       time.Duration // 0 after the first refusal
	pausedUntil time.Time
}

// extendStreakLocked records a refusal. Those of builds that started before the current pause do
// not count.
func (t *Table) extendStreakLocked(router i2p.Hash) {
	now := t.now()
	s, refusedBefore := t.streaks[router]
	if now.Before(s.pausedUntil) {
		return
	}
	if refusedBefore {
		s.pause = min(max(2*s.pause, minPause), maxPause)
	}
	s.pausedUntil = now.Add(s.pause)
	t.streaks[router] = s
}

// Agreed records that routers accepted a tunnel that another hop refused.
func (t *Table) Agreed(routers []i2p.Hash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range routers {
		delete(t.streaks, r)
	}
}

// pausedLocked returns the peers that must not be asked now.
func (t *Table) pausedLocked() map[i2p.Hash]bool {
	now := t.now()
	paused := map[i2p.Hash]bool{}
	maps.DeleteFunc(t.streaks, func(_ i2p.Hash, s streak) bool { return now.Sub(s.pausedUntil) > streakLifetime })
	for router, s := range t.streaks {
		if now.Before(s.pausedUntil) {
			paused[router] = true
		}
	}
	return paused
}
