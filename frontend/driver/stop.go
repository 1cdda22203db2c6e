package driver

import (
	"context"
	"errors"
	"maps"
	"slices"
)

var errStopNotNoted = errors.New("the leader has not confirmed the stop")

// watchStop reports the cancellation of Config.Stopping, until the returned function is called.
func (d *Driver) watchStop() (cancel func() bool) {
	stopping := d.config.Stopping
	if stopping == nil {
		stopping = context.Background()
	}
	return context.AfterFunc(stopping, func() {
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
