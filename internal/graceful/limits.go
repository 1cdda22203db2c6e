package graceful

import (
	"cmp"
	"time"
)

// Every stop of a service follows one rule. Its reason decides only how long the streams continue:
//
//	cancellation      the streams' limit           at most the drain limit       the drain limit + SaveTimeout
//	     |---- streams ----|------------- handlers --------------|------- save -------|
//
// Each phase begins as soon as the one before has nothing left to wait for. docs/stops.md has the rule for users.

// The limits of streams.
const (
	// DefaultDrainLimit is the default of the setting drain-limit.
	DefaultDrainLimit = 5 * time.Minute
	// DefaultLimit is the drain limit of a linked program, and of a service that is canceled without any.
	DefaultLimit = 30 * time.Second
	// PauseLimit applies while new visitors wait for a plugin's next process.
	PauseLimit = 2 * time.Second
	// A machine without a successor keeps accepting streams until none is open, for at most IdleTimeout. The open
	// ones then get AloneLimit.
	IdleTimeout = 3 * time.Second
	AloneLimit  = time.Second
	// SuccessorTimeout is how long a drain continues after its successor has gone. It outlasts an election.
	SuccessorTimeout = 6 * time.Second
)

// The times that follow a limit of streams.
const (
	// FlushTimeout is the time for what is about to end anyway, such as the data of a closed stream.
	FlushTimeout = 5 * time.Second
	// WorkTimeout is how long a handler may take to return once its stream has been reset.
	WorkTimeout = 30 * time.Second
	// SaveTimeout is how long a service may run after its drain limit. Neither streams nor handlers get that time.
	SaveTimeout = 10 * time.Second
)

// Limits are the times of a service's stop. All count from its cancellation.
type Limits struct {
	// Drain is the drain limit: the most that streams and handlers get.
	Drain time.Duration
	// Patience is the timeout of a linked program's stop, and otherwise 0.
	Patience time.Duration
}

// Within returns the Limits of a linked program whose stop must end within patience, which may be 0 for the default.
func Within(patience time.Duration) Limits {
	const reserve = SaveTimeout + FlushTimeout
	patience = cmp.Or(patience, DefaultLimit+reserve)
	return Limits{Drain: max(patience-reserve, patience/2), Patience: patience}
}

// Paused returns the streams' limit while new visitors wait for a plugin's next process.
func (l Limits) Paused() time.Duration { return min(l.Drain, PauseLimit) }

// Alone returns the limit that a service is given on a machine without a successor. It ends a moment after the
// streams, so that their handlers can finish. A linked program keeps its limit, since it delivers its data.
func (l Limits) Alone() time.Duration {
	if l.Patience > 0 {
		return l.Drain
	}
	return min(l.Drain, AloneLimit+FlushTimeout)
}

// Delivery returns how long written data is delivered. That delays no save, so a short Patience does not halve it.
func (l Limits) Delivery() time.Duration {
	return max(l.Drain, min(DefaultLimit, l.Patience-time.Second))
}

// Each layer around a service waits longer than the one within, so that the innermost reports the cause.

// Services returns when a process gives up waiting for its services.
func (l Limits) Services() time.Duration { return l.Drain + SaveTimeout + FlushTimeout }

// Site returns the timeout for stopping the site that those run on.
func (l Limits) Site() time.Duration { return l.Services() + FlushTimeout }

// Process returns how long a service manager should allow the process.
func (l Limits) Process() time.Duration { return l.Drain + time.Minute }

// HandlerTimeout returns how long handlers may take to return once their streams have reached limit. The spare time
// is what remains until the drain limit.
func HandlerTimeout(limit, spare time.Duration) time.Duration {
	// Without spare time the save pays for the wait. After a very short limit it has only as long again.
	least := min(time.Second, max(limit/2, time.Second/4))
	return max(least, min(spare, WorkTimeout))
}
