package cluster_test

import (
	"context"
	"log/slog"
)

// An offerRecorder is the log handler of the frontends and the backend. It records whether each
// LeaseSet was accepted or refused, and forwards log records to the underlying handler.
type offerRecorder struct {
	slog.Handler
	history  *history
	frontend string
}

// Enabled implements slog.Handler.
func (o offerRecorder) Enabled(context.Context, slog.Level) bool { return true }

// Handle implements slog.Handler.
func (o offerRecorder) Handle(ctx context.Context, r slog.Record) error {
	switch r.Message {
	case "LeaseSet accepted", "LeaseSet refused":
		o.record(r)
	}
	if r.Level < slog.LevelInfo {
		return nil
	}
	return o.Handler.Handle(ctx, r)
}

func (o offerRecorder) record(r slog.Record) {
	entry := offer{at: r.Time, frontend: o.frontend, refused: r.Message == "LeaseSet refused"}
	r.Attrs(func(a slog.Attr) bool {
		switch a.Key {
		case "generation":
			entry.token.Generation = a.Value.Uint64()
		case "term":
			entry.token.Term = a.Value.Uint64()
		case "seq":
			entry.token.Seq = a.Value.Uint64()
		case "merged":
			entry.merged = a.Value.Bool()
		case "published":
			entry.published = a.Value.Int64()
		}
		return true
	})
	o.history.addOffer(entry)
}

// WithAttrs implements slog.Handler.
func (o offerRecorder) WithAttrs(attrs []slog.Attr) slog.Handler {
	for _, a := range attrs {
		if a.Key == "frontend" {
			o.frontend = a.Value.String()
		}
	}
	o.Handler = o.Handler.WithAttrs(attrs)
	return o
}

// WithGroup implements slog.Handler.
func (o offerRecorder) WithGroup(name string) slog.Handler {
	o.Handler = o.Handler.WithGroup(name)
	return o
}

var _ slog.Handler = offerRecorder{}
