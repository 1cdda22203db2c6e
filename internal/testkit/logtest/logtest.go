// Package logtest keeps what tests have logged.
package logtest

import (
	"bytes"
	"io"
	"sync"
	"time"
)

// A Buffer is a log that can be read while it is written. Its zero value is empty.
type Buffer struct {
	mu      sync.Mutex
	b       bytes.Buffer
	changed chan struct{} // closed by the next Write if somebody waits for it
}

// Write implements io.Writer.
func (l *Buffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
	return l.b.Write(p)
}

// Await waits until the log has the text, for ten seconds at most, and reports whether it has.
func (l *Buffer) Await(text string) bool {
	for limit := time.After(10 * time.Second); ; {
		l.mu.Lock()
		if bytes.Contains(l.b.Bytes(), []byte(text)) {
			l.mu.Unlock()
			return true
		}
		if l.changed == nil {
			l.changed = make(chan struct{})
		}
		changed := l.changed
		l.mu.Unlock()
		select {
		case <-changed:
		case <-limit:
			return false
		}
	}
}

// String is all that was written.
func (l *Buffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

var _ io.Writer = (*Buffer)(nil)
