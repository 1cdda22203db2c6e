package plugin

// maxTrialFailures is how often a new version may fail before the previous one returns.
const maxTrialFailures = 2

// versions holds the specs that restarts use.
type versions struct {
	current *spec // nil until there is something to run
	// previous is the last spec that was not on trial, until an instance of current has run for
	// backoff.stable. failures counts the failures of current meanwhile.
	previous *spec
	failures int
	onTrial  bool
}

// advance makes next the current version, on trial. A version that is itself on trial, or has no
// running instance, is not worth returning to, and leaves the previous one in place.
func (v *versions) advance(next *spec, running bool) {
	previous := v.current
	if v.previous != nil || !running {
		v.current.release()
		previous = v.previous
	}
	*v = versions{current: next, previous: previous, onTrial: true}
}

// confirm ends the trial of the current version.
func (v *versions) confirm() {
	v.previous.release()
	v.previous = nil
	v.onTrial = false
}

// fail records a failure of the current version, and reports whether the previous one has replaced it.
func (v *versions) fail() bool {
	v.failures++
	if v.previous == nil || v.failures < maxTrialFailures {
		return false
	}
	v.current.release()
	*v = versions{current: v.previous}
	return true
}
