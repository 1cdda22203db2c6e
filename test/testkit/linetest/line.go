// Package linetest models a machine's line to the internet, for tests on a virtual clock. Its connections
// share the bandwidth equally, as TCP's do, and each has its own queue. Only DiscardIfOver loses messages.
//
//	var line linetest.Line
//	line.SetRate(125_000)
//	line.Send(connection, len(message), deliver)
package linetest

import (
	"sync"
	"time"
)

// A Line carries what one machine sends. The zero value has no limit. It is safe for concurrent use.
type Line struct {
	mu     sync.Mutex
	rate   int
	sent   int
	queues map[any][]message
	turns  []any // the connections with a queue; the first is being sent
}

type message struct {
	size int
	sent func()
}

// SetRate sets the bytes per second; 0 means no limit.
func (l *Line) SetRate(rate int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate = rate
}

// Sent returns the number of bytes that have passed, with their headers.
func (l *Line) Sent() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sent
}

// headers is the size of TCP's and IP's headers.
const headers = 52

// Send calls sent when a message has passed. It does not block, so sent must not either.
func (l *Line) Send(connection any, size int, sent func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rate == 0 && len(l.turns) == 0 {
		l.sent += size + headers
		sent()
		return
	}

	if l.queues == nil {
		l.queues = map[any][]message{}
	}
	l.queues[connection] = append(l.queues[connection], message{size + headers, sent})
	if len(l.queues[connection]) > 1 {
		return
	}
	l.turns = append(l.turns, connection)
	if len(l.turns) == 1 {
		l.startLocked()
	}
}

// DiscardIfOver discards a connection's queue if it has more than limit messages, and reports whether it did.
// The oldest message stays, since it may be on its way.
func (l *Line) DiscardIfOver(connection any, limit int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := l.queues[connection]
	if len(queue) <= limit {
		return false
	}
	l.queues[connection] = queue[:1]
	return true
}

func (l *Line) startLocked() {
	var duration time.Duration
	if l.rate > 0 {
		duration = time.Duration(l.queues[l.turns[0]][0].size) * time.Second / time.Duration(l.rate)
	}
	time.AfterFunc(duration, l.finish)
}

func (l *Line) finish() {
	l.mu.Lock()
	defer l.mu.Unlock()
	connection := l.turns[0]
	queue := l.queues[connection]
	l.sent += queue[0].size
	queue[0].sent()

	l.turns = l.turns[1:]
	if len(queue) == 1 {
		delete(l.queues, connection)
	} else {
		l.queues[connection], l.turns = queue[1:], append(l.turns, connection)
	}
	if len(l.turns) > 0 {
		l.startLocked()
	}
}
