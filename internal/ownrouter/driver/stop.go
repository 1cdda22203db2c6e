package driver

import "context"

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
