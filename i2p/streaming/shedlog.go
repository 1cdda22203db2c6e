package streaming

import (
	"log/slog"
	"strings"
	"sync"
	"time"
)

// shedLogInterval is the shortest time between two warnings of refused visits.
const shedLogInterval = 10 * time.Minute

// A shedLog warns of the streams that Stack.sheds has refused. It logs the first immediately, and the number
// of further ones after each shedLogInterval. The zero value is ready to use.
type shedLog struct {
	mu                sync.Mutex
	timer             *time.Timer // nil unless a warning is due, or the last one is recent
	isClosed          bool
	fullLine, backlog int // refusals since the last warning, by their reason
}

// add counts a refusal. It does not wait for the log.
func (l *shedLog) add(log *slog.Logger, isLineFull bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if isLineFull {
		l.fullLine++
	} else {
		l.backlog++
	}
	if l.timer == nil && !l.isClosed {
		l.timer = time.AfterFunc(0, func() { l.warn(log) })
	}
}

func (l *shedLog) warn(log *slog.Logger) {
	fullLine, backlog := l.take()
	var reasons []string
	if fullLine > 0 {
		reasons = append(reasons, "the owner's uplink seemed full")
	}
	if backlog > 0 {
		reasons = append(reasons, "their pages would have waited too long")
	}
	if len(reasons) == 0 {
		return
	}
	log.Warn("refused new visits during an overload", "streams", fullLine+backlog, "reason", strings.Join(reasons, ", or "),
		"hint", `see "Beyond the limit" in docs/performance.md`)
}

// take returns and resets the counts. Unless both are zero, it starts the next interval.
func (l *shedLog) take() (fullLine, backlog int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fullLine = l.fullLine
	backlog = l.backlog
	if l.isClosed || fullLine+backlog == 0 {
		l.timer = nil
		return 0, 0
	}

	l.fullLine = 0
	l.backlog = 0
	l.timer.Reset(shedLogInterval)
	return fullLine, backlog
}

func (l *shedLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isClosed = true
	if l.timer != nil {
		l.timer.Stop()
	}
}
