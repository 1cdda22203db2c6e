package healthcheck

import "context"

type hostChecksKey struct{}

// WithHostChecks makes a service in a plugin accept its host's health checks, regardless of its access lists.
// They arrive as streams from the site's own Destination.
func WithHostChecks(ctx context.Context) context.Context {
	return context.WithValue(ctx, hostChecksKey{}, true)
}

// HasHostChecks reports whether ctx comes from WithHostChecks.
func HasHostChecks(ctx context.Context) bool { return ctx.Value(hostChecksKey{}) != nil }
