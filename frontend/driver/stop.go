package driver

import (
	"context"
	"errors"
	"maps"
	"slices"
)

var errStopNotNoted = errors.New("the leader has not confirmed the stop")

type stopKey struct{}

// WithStop returns a context for Run. Once stop is canceled, the Driver reports to the leader that its
// machine is stopping. It keeps carrying packets until ctx is canceled.
func WithStop(ctx, stop context.Context) context.Context {
	return context.WithValue(ctx, stopKey{}, stop)
}

// watchStop reports the stop that WithStop has put into ctx, until the returned function is called.
func (d *Driver) watchStop(ctx context.Context) (cancel func() bool) {
	stop, ok := ctx.Value(stopKey{}).(context.Context)
	if !ok {
		stop = context.Background()
	}
	return context.AfterFunc(stop, func() {
		d.stopping.Store(true)
		d.report()
	})
}

// AwaitStopNoted waits until every Driver's leader has confirmed the report of the stop, or ctx is canceled. It
// does not wait for a Driver without a leader.
func (s *Set) AwaitStopNoted(ctx context.Context) {
	s.mu.Lock()
	drivers := slices.Collect(maps.Keys(s.drivers))
	s.mu.Unlock()

	for _, d := range drivers {
		_ = d.await(ctx, func() error { // the stop continues in any case
			if d.leader != nil && !d.orders.GetStopNoted() {
				return errStopNotNoted
			}
			return nil
		})
	}
}
