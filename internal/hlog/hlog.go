// Package hlog adapts slog to the logger interface of HashiCorp's libraries.
package hlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// New returns a logger that writes to l. It uses a silent intercept logger with a sink, which needs
// one method instead of the twenty of hclog.Logger.
func New(l *slog.Logger) hclog.Logger { return withSink(&slogSink{logger: l}) }

// repeatInterval is how often a quiet logger repeats the same error.
const repeatInterval = time.Minute

// NewQuiet is like New, for a library that logs every retry, and warns of normal steps of its protocol.
// It logs all but errors at debug level. So it does an error that is one of the expected ones, or whose message
// was logged within the last minute.
func NewQuiet(l *slog.Logger, expected ...error) hclog.Logger {
	return withSink(&slogSink{logger: l, expected: expected, logged: map[string]time.Time{}})
}

func withSink(sink *slogSink) hclog.Logger {
	intercept := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off, Output: io.Discard})
	intercept.RegisterSink(sink)
	return intercept
}

type slogSink struct {
	logger   *slog.Logger
	expected []error

	mu     sync.Mutex
	logged map[string]time.Time // when each message was last logged; nil unless the logger is quiet
}

func (s *slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	ctx, to := context.Background(), Level(level)
	if s.isNoise(to, msg, args) {
		to = slog.LevelDebug
	}
	if !s.logger.Enabled(ctx, to) {
		return
	}
	for i, arg := range args {
		if f, ok := arg.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	s.logger.Log(ctx, to, msg, args...)
}

// isNoise reports whether a quiet logger lowers a message to debug level.
func (s *slogSink) isNoise(level slog.Level, msg string, args []any) bool {
	if s.logged == nil {
		return false
	}
	return level < slog.LevelError || slices.ContainsFunc(args, s.isExpected) || s.repeats(msg)
}

func (s *slogSink) isExpected(arg any) bool {
	err, _ := arg.(error)
	return err != nil && slices.ContainsFunc(s.expected, func(target error) bool { return errors.Is(err, target) })
}

// repeats reports whether msg was logged recently, and otherwise records it.
func (s *slogSink) repeats(msg string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.logged, func(_ string, at time.Time) bool { return time.Since(at) >= repeatInterval })
	_, recent := s.logged[msg]
	if !recent {
		s.logged[msg] = time.Now()
	}
	return recent
}

// Level converts an hclog level to a slog level. Trace maps to Debug.
func Level(level hclog.Level) slog.Level {
	switch level {
	case hclog.Error:
		return slog.LevelError
	case hclog.Warn:
		return slog.LevelWarn
	case hclog.Info:
		return slog.LevelInfo
	}
	return slog.LevelDebug
}

var _ hclog.SinkAdapter = (*slogSink)(nil)
