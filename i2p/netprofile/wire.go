package netprofile

import (
	"bytes"
	"sync"
	"time"
)

// A Wire carries messages over a Path, on the clock of package time. It is safe for concurrent use, and needs
// no closing. A nil Wire delivers each message within the call.
type Wire struct {
	mu                sync.Mutex
	path              *Path
	toVisitor, toSite []delivery // in transit, oldest first
}

type delivery struct {
	at      time.Time
	message []byte
	deliver func([]byte)
}

// NewWire returns the Wire of a new visitor. The same seed gives the same Path.
func (p Profile) NewWire(seed uint64) *Wire { return &Wire{path: p.NewPath(seed, time.Now())} }

// RoundTrip is like Path.RoundTrip.
func (w *Wire) RoundTrip() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.path.RoundTrip()
}

// ToVisitor calls deliver with a copy of the message when that arrives. It returns false if the message is lost.
func (w *Wire) ToVisitor(message []byte, deliver func([]byte)) bool {
	if w == nil {
		deliver(message)
		return true
	}
	return w.send(&w.toVisitor, w.path.ToVisitor, message, deliver)
}

// ToSite is like ToVisitor for the other direction.
func (w *Wire) ToSite(message []byte, deliver func([]byte)) bool {
	if w == nil {
		deliver(message)
		return true
	}
	return w.send(&w.toSite, w.path.ToSite, message, deliver)
}

func (w *Wire) send(queue *[]delivery, pass func(time.Time, int) (time.Time, bool), message []byte, deliver func([]byte)) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	at, delivered := pass(time.Now(), len(message))
	if !delivered {
		return false
	}
	*queue = append(*queue, delivery{at, bytes.Clone(message), deliver})
	if len(*queue) == 1 {
		w.scheduleLocked(queue)
	}
	return true
}

// scheduleLocked delivers the oldest message when it is due, and only then schedules the next. That keeps their order.
func (w *Wire) scheduleLocked(queue *[]delivery) {
	oldest := (*queue)[0]
	time.AfterFunc(time.Until(oldest.at), func() {
		oldest.deliver(oldest.message)
		w.mu.Lock()
		defer w.mu.Unlock()
		*queue = (*queue)[1:]
		if len(*queue) > 0 {
			w.scheduleLocked(queue)
		}
	})
}
