package redact

import (
	"context"
	"log/slog"
)

// Logger returns a logger that applies Text to messages and attributes, and passes them on to log.
func Logger(log *slog.Logger) *slog.Logger {
	if _, redacts := log.Handler().(handler); redacts {
		return log
	}
	return slog.New(handler{log.Handler()})
}

type handler struct{ slog.Handler }

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	redacted := slog.NewRecord(r.Time, r.Level, Text(r.Message), r.PC)
	for a := range r.Attrs {
		redacted.AddAttrs(attr(a))
	}
	return h.Handler.Handle(ctx, redacted)
}

func (h handler) WithAttrs(all []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs(all))}
}

func (h handler) WithGroup(name string) slog.Handler { return handler{h.Handler.WithGroup(name)} }

func attrs(all []slog.Attr) (redacted []slog.Attr) {
	for _, a := range all {
		redacted = append(redacted, attr(a))
	}
	return redacted
}

// attr keeps the type of a value that has no public address.
func attr(a slog.Attr) slog.Attr {
	a.Value = a.Value.Resolve()
	switch a.Value.Kind() {
	case slog.KindGroup:
		a.Value = slog.GroupValue(attrs(a.Value.Group())...)
	case slog.KindString, slog.KindAny:
		text := a.Value.String()
		if redacted := Text(text); redacted != text {
			a.Value = slog.StringValue(redacted)
		}
	}
	return a
}

var _ slog.Handler = handler{}
