package graceful

import (
	"context"
	"sync"
	"time"
)

// A service learns its limit once, when its context is canceled. But the limit can shrink afterwards: the last
// other machine is lost, or the process stops while a replaced service still drains.

type shorteningKey struct{}

type shortening struct {
	announced context.Context // canceled once limit is set
	limit     time.Duration
}

// WithShortening returns a context for services, and a function that leaves them at most limit from then on.
// That also reaches services whose contexts were canceled earlier. Only the first call counts.
func WithShortening(ctx context.Context) (_ context.Context, shorten func(limit time.Duration)) {
	announced, announce := context.WithCancel(context.Background())
	s := &shortening{announced: announced}
	var once sync.Once
	return context.WithValue(ctx, shorteningKey{}, s), func(limit time.Duration) {
		once.Do(func() { s.limit = limit })
		announce()
	}
}

// OnShortening calls f in its own goroutine once the limit of a service's context has been shortened, unless stop
// is called first.
func OnShortening(service context.Context, f func(limit time.Duration)) (stop func()) {
	s, ok := service.Value(shorteningKey{}).(*shortening)
	if !ok {
		return func() {}
	}
	unregister := context.AfterFunc(s.announced, func() { f(s.limit) })
	return func() { unregister() }
}

// AtLimit calls cancel after limit, or earlier if the service's limit is shortened, unless stop is called first.
func AtLimit(service context.Context, limit time.Duration, cancel func()) (stop func()) {
	waiting, stopWaiting := context.WithCancel(context.Background())
	wait := func(limit time.Duration) {
		select {
		case <-time.After(limit):
			cancel()
			stopWaiting()
		case <-waiting.Done():
		}
	}
	go wait(limit)
	context.AfterFunc(waiting, OnShortening(service, wait))
	return stopWaiting
}
