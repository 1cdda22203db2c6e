package healthcheck

import "context"

type hostChecksKey struct{}

// WithHostChecks tells a service in a plugin to admit its host's requests for a page, whatever its access lists say.
// They arrive as streams from the site's own Destination.
func WithHostChecks(ctx context.Context) context.Context {
	return context.WithValue(ctx, hostChecksKey{}, true)
}

// HasHostChecks reports whether ctx comes from WithHostChecks.
func HasHostChecks(ctx context.Context) bool { return ctx.Value(hostChecksKey{}) != nil }
