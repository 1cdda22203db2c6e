package quietlog

import (
	"log/slog"
	"time"
)

// Repeats keeps a retry loop from flooding the log. The zero value is ready to use. It is not safe
// for concurrent use.
type Repeats struct {
	windowStart time.Time
	warnings    int
}

const (
	repeatBurst    = 5
	repeatInterval = time.Minute
)

// Level returns the level for one more failure: a warning for the first few in each minute, and
// debug for the rest.
func (r *Repeats) Level() slog.Level {
	if time.Since(r.windowStart) >= repeatInterval {
		r.windowStart = time.Now()
		r.warnings = 0
	}
	r.warnings++
	if r.warnings > repeatBurst {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}
