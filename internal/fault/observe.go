package fault

import (
	"fmt"
	"runtime/debug"
	"strings"
	"sync/atomic"
)

// The log messages of recovered panics. Scripts search logs for their beginnings.
const (
	Message        = "recovered from a panic, please report this bug in Onelease; repeats are counted but not logged"
	HandlerMessage = "HTTP handler panicked, the connection is closed; this is a bug in the handler"
)

var observer atomic.Pointer[func(report string)]

// Observe sets the function that receives the value and stack of each recovered panic, whichever logger its
// component has. That includes the panics which this process's plugins log.
func Observe(f func(report string)) { observer.Store(&f) }

// Notify passes a panic to the observer. It is for code that logs the panic without a Log, and must be called
// from the deferred function that recovered.
func Notify(v any) {
	if f := observer.Load(); f != nil {
		(*f)(fmt.Sprintf("%v\n\n%s", v, debug.Stack()))
	}
}

// NotifyLogged passes a part of another process's log to the observer, if it reports a recovered panic.
func NotifyLogged(log []byte) {
	if f := observer.Load(); f != nil && IsLogged(string(log)) {
		(*f)(string(log))
	}
}

// IsLogged reports whether a log has a recovered panic.
func IsLogged(log string) bool {
	return strings.Contains(log, Message) || strings.Contains(log, HandlerMessage)
}
