// Package logtest captures log output in tests.
package logtest

import (
	"bytes"
	"io"
	"sync"
	"time"
)

// A Buffer is a log that can be read while it is being written. Its zero value is an empty log.
type Buffer struct {
	mu      sync.Mutex
	b       bytes.Buffer
	changed chan struct{} // closed by the next Write; nil unless Await has been waiting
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

// Await waits up to ten seconds for the log to contain text, and reports whether it does.
func (l *Buffer) Await(text string) bool {
	for timeout := time.After(10 * time.Second); ; {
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
		case <-timeout:
			return false
		}
	}
}

// String returns everything written so far.
func (l *Buffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

var _ io.Writer = (*Buffer)(nil)
