package serviceset

import (
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/plugin"
)

// silenceDelay is how long a program may take to answer before that is worth a line. A plugin takes milliseconds.
const silenceDelay = 3 * time.Second

// SilentPrograms returns a line for each service whose program runs, but has not answered as a plugin.
// An ordinary server would otherwise keep its operator waiting for the whole start-limit.
func (set *Set) SilentPrograms() (lines []string) {
	set.mu.Lock()
	started := slices.Clone(set.started)
	set.mu.Unlock()

	for _, u := range started {
		if u.plugin == nil || !slices.ContainsFunc(u.plugin.Stats().Instances, isSilent) {
			continue
		}
		s := u.snapshot()
		lines = append(lines, fmt.Sprintf("service %s: the program has not yet answered as a plugin, and has %v to do so. "+
			"A plugin calls backend.Serve; an ordinary server needs the service proxy instead. "+
			"To stop waiting, run onelease apply --rollback.", s.Name, s.startLimit()))
	}
	return lines
}

func isSilent(i plugin.InstanceStats) bool { return !i.Answered && time.Since(i.Since) >= silenceDelay }

// noteStarted adds u to set.started, until the returned function is called.
func (set *Set) noteStarted(u *unit) (stopped func()) {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.started = append(set.started, u)

	return func() {
		set.mu.Lock()
		defer set.mu.Unlock()
		set.started = without(set.started, []*unit{u})
	}
}
