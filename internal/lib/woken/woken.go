// Package woken finds the goroutines that are still reacting to an event, such as the cancellation of a context.
// It is for code that must wait for goroutines which it has not started. It stops the world, so use it rarely.
//
//	watch := woken.Begin()
//	cancel()
//	for watch.IsBusy() {
//		time.Sleep(100 * time.Millisecond)
//	}
package woken

import (
	"regexp"
	"runtime"
	"strings"
)

// A Watch holds the places at which goroutines were waiting for a channel before an event.
type Watch struct{ before map[string]goroutine }

// Begin must be called just before the event.
func Begin() *Watch { return &Watch{before: goroutines()} }

// IsBusy reports whether a goroutine has left its wait, and has neither returned to it nor exited. So does a function that
// context.AfterFunc has started since. A goroutine that only waits for others does not count.
func (w *Watch) IsBusy() bool {
	for id, now := range goroutines() {
		then, existed := w.before[id]
		hasMoved := existed && then.waitsForChannel() && now.place != then.place
		isCallback := !existed && now.isCallback
		if (hasMoved || isCallback) && !now.waitsForGoroutines() {
			return true
		}
	}
	return false
}

// A goroutine is an entry in the runtime's stack dump.
type goroutine struct {
	state      string
	place      string // the files and lines of its stack
	isCallback bool   // context.AfterFunc has started it
}

func (g goroutine) waitsForChannel() bool    { return g.state == "chan receive" || g.state == "select" }
func (g goroutine) waitsForGoroutines() bool { return g.state == "sync.WaitGroup.Wait" }

var (
	header   = regexp.MustCompile(`^goroutine (\d+) [^\[]*\[([^,\]]+?)(?: \(durable\))?[,\]]`)
	location = regexp.MustCompile(`(?m)^\t.*:\d+`)
)

// goroutines returns all goroutines but the caller, by ID.
func goroutines() map[string]goroutine {
	all := map[string]goroutine{}
	for _, entry := range strings.Split(dump(), "\n\n")[1:] {
		if match := header.FindStringSubmatch(entry); match != nil {
			all[match[1]] = goroutine{
				state:      match[2],
				place:      strings.Join(location.FindAllString(entry, -1), ""),
				isCallback: strings.Contains(entry, "\ncreated by context.(*afterFuncCtx)"),
			}
		}
	}
	return all
}

func dump() string {
	for size := 256 << 10; ; size *= 4 {
		buffer := make([]byte, size)
		if n := runtime.Stack(buffer, true); n < size {
			return string(buffer[:n])
		}
	}
}
