package assembly

import (
	"context"
	"log/slog"
	"math"
	"sync/atomic"

	"github.com/onelease/onelease/i2p/router/redact"
	"github.com/onelease/onelease/internal/graceful"
)

// A logHandler serves all parts of a Node. While the Node closes, its parts are expected to lose
// their connections to each other, so their warnings are logged at info level. Services keep their levels.
type logHandler struct {
	slog.Handler
	minLevel slog.Level
	closing  *atomic.Bool
}

// newLog returns a logger that forwards everything to log. If log is nil it forwards warnings and
// errors to slog.Default. Public addresses are replaced.
func newLog(log *slog.Logger, closing *atomic.Bool) *slog.Logger {
	if log == nil {
		return slog.New(logHandler{redact.Logger(slog.Default()).Handler(), slog.LevelWarn, closing})
	}
	return slog.New(logHandler{redact.Logger(log).Handler(), math.MinInt, closing})
}

// DefaultLog returns the logger that a nil onelease.Config.Logger stands for.
func DefaultLog() *slog.Logger { return newLog(nil, new(atomic.Bool)) }

func (h logHandler) level(l slog.Level) slog.Level {
	if l < slog.LevelError && h.closing.Load() {
		return min(l, slog.LevelInfo)
	}
	return l
}

// KeepLevels implements graceful.QuietHandler.
func (h logHandler) KeepLevels() slog.Handler {
	h.closing = new(atomic.Bool)
	return h
}

// Enabled implements slog.Handler.
func (h logHandler) Enabled(ctx context.Context, l slog.Level) bool {
	l = h.level(l)
	return l >= h.minLevel && h.Handler.Enabled(ctx, l)
}

// Handle implements slog.Handler.
func (h logHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Level = h.level(r.Level)
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.Handler = h.Handler.WithAttrs(attrs)
	return h
}

// WithGroup implements slog.Handler.
func (h logHandler) WithGroup(name string) slog.Handler {
	h.Handler = h.Handler.WithGroup(name)
	return h
}

var _ graceful.QuietHandler = logHandler{}
