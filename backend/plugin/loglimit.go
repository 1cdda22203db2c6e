package plugin

import (
	"sync"
	"time"

	"github.com/onelease/onelease/internal/rate"
)

// Limits on a plugin's log.
const (
	logRate  = 200  // lines per second
	logBurst = 1000 // lines in a burst
	// maxLine is the length in bytes at which a line is truncated.
	maxLine = 4 << 10
	// floodRate is how many bytes per second are read from a log that is over its limit. A plugin
	// that writes more blocks, so that discarding its output costs little CPU.
	floodRate = 8 << 20
)

// A logLimit limits the rate of log lines, and counts the suppressed ones.
type logLimit struct {
	mu         sync.Mutex
	bucket     rate.Bucket
	suppressed uint64    // lines suppressed since the last report
	reportedAt time.Time // time of the last report
	total      uint64
}

// allow reports whether a line may be logged. At most once a second, it also returns the number of
// suppressed lines to report.
func (l *logLimit) allow(now time.Time) (ok bool, report uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ok = l.bucket.Allow(now, rate.PerSecond(logRate, logBurst*time.Second/logRate))
	if !ok {
		l.suppressed++
		l.total++
	}
	if l.suppressed > 0 && now.Sub(l.reportedAt) >= time.Second {
		report = l.suppressed
		l.suppressed = 0
		l.reportedAt = now
	}
	return ok, report
}

// takeUnreported returns the number of suppressed lines that have not been reported, and resets it.
func (l *logLimit) takeUnreported() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.suppressed
	l.suppressed = 0
	return n
}

func (l *logLimit) totalSuppressed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total
}
