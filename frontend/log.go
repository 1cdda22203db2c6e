package frontend

import (
	"context"
	"log/slog"
	"strings"
	"sync"
)

// maxSeen is the maximum number of remembered warnings.
const maxSeen = 64

// dedupHandler is a slog.Handler that drops repeated warnings: while a router or balancer is
// unreachable, every attempt fails in the same way. Warnings are equal if their messages and "err"
// attributes differ only in digits, which are often ports and times. An Info or Error record clears
// the set of seen warnings.
type dedupHandler struct {
	slog.Handler
	seen *seenWarnings // shared with handlers made by WithAttrs
}

type seenWarnings struct {
	mu    sync.Mutex
	texts map[string]bool
}

// newLogger returns a logger for one part of a frontend, which suppresses repeated warnings
// independently of the other parts.
func newLogger(cfg *Config) *slog.Logger {
	return slog.New(newDedupHandler(cfg.Logger.Handler())).With("part", "frontend", "frontend", cfg.Name)
}

func newDedupHandler(h slog.Handler) dedupHandler {
	return dedupHandler{h, &seenWarnings{texts: make(map[string]bool)}}
}

// Handle implements slog.Handler.
func (h dedupHandler) Handle(ctx context.Context, r slog.Record) error {
	if h.seen.repeated(r) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h dedupHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return dedupHandler{h.Handler.WithAttrs(attrs), h.seen}
}

// WithGroup implements slog.Handler.
func (h dedupHandler) WithGroup(name string) slog.Handler {
	return dedupHandler{h.Handler.WithGroup(name), h.seen}
}

func (s *seenWarnings) repeated(r slog.Record) bool {
	if r.Level < slog.LevelInfo {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	text := warningText(r)
	if r.Level != slog.LevelWarn || len(s.texts) >= maxSeen {
		clear(s.texts)
	}
	if r.Level != slog.LevelWarn {
		return false
	}
	seenBefore := s.texts[text]
	s.texts[text] = true
	return seenBefore
}

func warningText(r slog.Record) string {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "err" {
			text += "\x00" + a.Value.String()
		}
		return true
	})
	return strings.Map(func(c rune) rune {
		if c >= '0' && c <= '9' {
			return -1
		}
		return c
	}, text)
}

var _ slog.Handler = dedupHandler{}
