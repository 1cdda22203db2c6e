package graceful

import "context"

// A service that has never looked at its context cannot react to the cancellation. One that has may be saving in any
// goroutine. Deriving a cancelable context counts as a look.

// An observed context counts the calls of Done and Err in an Outcome.
type observed struct {
	context.Context
	outcome *Outcome
}

type observedKey struct{}

func (c *observed) Done() <-chan struct{} {
	c.outcome.looks.Add(1)
	return c.Context.Done()
}

func (c *observed) Err() error {
	c.outcome.looks.Add(1)
	return c.Context.Err()
}

func (c *observed) Value(key any) any {
	if key == (observedKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// Observe returns the context to pass to a service's own code. ctx should be derived from that of Watch.
func Observe(ctx context.Context) context.Context {
	o := outcomeOf(ctx)
	if o == nil {
		return ctx
	}
	return &observed{ctx, o}
}

// Unobserved returns a context like ctx, whose use does not count as a look. It is for Onelease's code within a service.
func Unobserved(ctx context.Context) context.Context {
	c, ok := ctx.Value(observedKey{}).(*observed)
	if !ok || ctx.Done() != c.Context.Done() {
		return ctx // it has a cancellation of its own, so its calls do not reach c
	}

	c.outcome.looks.Add(-1) // for the call above
	return unobserved{Context: c.Context, values: ctx}
}

// An unobserved context has the cancellation of one context, and the values of another.
type unobserved struct {
	context.Context
	values context.Context
}

func (c unobserved) Value(key any) any {
	if key == (observedKey{}) {
		return nil
	}
	return c.values.Value(key)
}

// HasLooked reports whether the service has ever looked at a context from Observe.
func (o *Outcome) HasLooked() bool { return o.looks.Load() > 0 }

var (
	_ context.Context = (*observed)(nil)
	_ context.Context = unobserved{}
)
