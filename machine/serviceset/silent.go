package serviceset

import (
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/plugin"
)

// silenceDelay is how long a program may take to answer before that is worth a line. A plugin takes milliseconds.
const silenceDelay = 3 * time.Second

// SilentPrograms returns a line for each service whose program runs, but does not serve yet. A mistake would otherwise
// keep its operator waiting for the whole start-limit.
func (set *Set) SilentPrograms() (lines []string) {
	set.mu.Lock()
	started := slices.Clone(set.started)
	set.mu.Unlock()

	for _, u := range started {
		if awaited, advice := u.awaitedSign(started); awaited != "" {
			s := u.snapshot()
			lines = append(lines, fmt.Sprintf("service %s: %s, and has %v to do so. %s To stop waiting, run onelease apply --rollback.",
				s.Name, awaited, s.startLimit(), advice))
		}
	}
	return lines
}

// awaitedSign says what a new process has not done for a while, or returns "".
func (u *unit) awaitedSign(services []*unit) (awaited, advice string) {
	i, ok := u.newestInstance()
	switch {
	case !ok:
		return "", ""
	case isSilent(i):
		return "the program has not yet answered as a plugin", "A plugin calls backend.Serve; an ordinary server needs the key command instead of path."
	case time.Since(i.Since) < portTimeout:
		return "", ""
	case i.State == plugin.Starting && u.snapshot().Command != nil:
		return "the server has not yet accepted a connection", "It must listen on ${SOCKET}, or where the setting target says."
	case u.isIdle(services):
		return "the plugin has not yet opened a port", "One that only dials must dial, or look up a name."
	}
	return "", ""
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
