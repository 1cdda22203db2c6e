// Package hlog adapts slog to the logger interface of HashiCorp's libraries.
package hlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"
)

// New returns a logger that writes to l. It uses a silent intercept logger with a sink, which needs
// one method instead of the twenty of hclog.Logger. A message that reports one of the expected
// errors is logged at debug level.
func New(l *slog.Logger, expected ...error) hclog.Logger {
	intercept := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off, Output: io.Discard})
	intercept.RegisterSink(&slogSink{l, expected})
	return intercept
}

type slogSink struct {
	logger   *slog.Logger
	expected []error
}

func (s *slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	ctx, to := context.Background(), Level(level)
	if slices.ContainsFunc(args, s.isExpected) {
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

func (s *slogSink) isExpected(arg any) bool {
	err, _ := arg.(error)
	return err != nil && slices.ContainsFunc(s.expected, func(target error) bool { return errors.Is(err, target) })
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
