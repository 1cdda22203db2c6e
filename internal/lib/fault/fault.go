// Package fault counts and logs panics that were contained. A panic is a bug, and some
// packet that anybody may send can be what it takes to reach it. So the packages that
// take packets of remotes recover where these enter, give up what the packet was for,
// and go on with the rest:
//
//	defer func() {
//		if v := recover(); v != nil {
//			faults.Note(logger, v, "the packet is dropped")
//		}
//	}()
//
// It is for code that holds no lock without a defer, and leaves nothing half done that
// others share.
package fault

import (
	"log/slog"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
)

// maxPlaces bounds what a Log remembers. There are fewer bugs.
const maxPlaces = 64

// A Log has the panics of one part of the program. Its zero value is empty.
type Log struct {
	count  atomic.Uint64
	mu     sync.Mutex
	places map[uintptr]struct{}
}

// Count is how many there were.
func (l *Log) Count() uint64 { return l.count.Load() }

// Note takes a panic with value v, and what it cost. The first of each place is logged
// with its stack: a peer that can cause one can cause many. It must be called by the
// deferred function that recovered, since the stack is the panic's until that returns.
func (l *Log) Note(log *slog.Logger, v any, cost string) {
	l.count.Add(1)
	if l.isNew(place()) {
		log.Error("a bug in Onelease was contained, please report it; it is logged once, and counted",
			"cost", cost, "panic", v, "stack", string(debug.Stack()))
	}
}

func (l *Log) isNew(place uintptr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.places[place]; known || len(l.places) >= maxPlaces {
		return false
	}
	if l.places == nil {
		l.places = make(map[uintptr]struct{})
	}
	l.places[place] = struct{}{}
	return true
}

// place is where the panic began: the first caller below the runtime's part of it.
func place() uintptr {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	panicked := false
	for {
		frame, more := frames.Next()
		inRuntime := strings.HasPrefix(frame.Function, "runtime.")
		if panicked && !inRuntime || !more {
			return frame.PC
		}
		panicked = panicked || frame.Function == "runtime.gopanic"
	}
}
