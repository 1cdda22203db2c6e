// Package fault counts and logs recovered panics. A panic is a bug, and a packet from an arbitrary
// peer may trigger it. Packages that handle such packets therefore recover at their entry points,
// abandon the affected operation, and continue:
//
//	defer func() {
//		if v := recover(); v != nil {
//			faults.Note(logger, v, "the packet is dropped")
//		}
//	}()
//
// This is safe only for code that releases all locks with defer and never leaves shared state
// inconsistent.
package fault

import (
	"log/slog"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
)

// maxLocations limits the number of panic locations that a Log remembers.
const maxLocations = 64

// A Log records the panics of one component. The zero value is ready to use.
type Log struct {
	count     atomic.Uint64
	mu        sync.Mutex
	locations map[uintptr]struct{}
}

// Count returns the number of recorded panics.
func (l *Log) Count() uint64 { return l.count.Load() }

// Note records a panic with value v. impact describes its consequence. Only the first panic at each
// location is logged, with its stack, because a peer that can cause one can cause many. Note must
// be called from the deferred function that recovered, while the panicking stack is still
// available.
func (l *Log) Note(log *slog.Logger, v any, impact string) {
	l.count.Add(1)
	if l.isNew(panicLocation()) {
		log.Error(Message, "impact", impact, "panic", v, "stack", string(debug.Stack()))
	}
	Notify(v)
}

func (l *Log) isNew(pc uintptr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.locations[pc]; known || len(l.locations) >= maxLocations {
		return false
	}
	if l.locations == nil {
		l.locations = make(map[uintptr]struct{})
	}
	l.locations[pc] = struct{}{}
	return true
}

// panicLocation returns the program counter at which the panic began: the first frame below the
// runtime's panic frames.
func panicLocation() uintptr {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	panicked := false
	for {
		frame, more := frames.Next()
		inRuntime := strings.HasPrefix(frame.Function, "runtime.")
		if (panicked && !inRuntime) || !more {
			return frame.PC
		}
		panicked = panicked || frame.Function == "runtime.gopanic"
	}
}
