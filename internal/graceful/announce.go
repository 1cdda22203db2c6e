package graceful

import "context"

// A process that has been told to stop cancels its services only seconds later, once it has found a successor or an
// idle moment.

type announcementKey struct{}

// WithAnnouncement returns a context for services. isAnnounced reports whether their stop has begun.
func WithAnnouncement(ctx context.Context, isAnnounced func() bool) context.Context {
	return context.WithValue(ctx, announcementKey{}, isAnnounced)
}

// IsStopAnnounced reports whether a service's context has been canceled, or is about to be.
func IsStopAnnounced(service context.Context) bool {
	isAnnounced, ok := service.Value(announcementKey{}).(func() bool)
	return service.Err() != nil || (ok && isAnnounced())
}
