// Package stagger tries alternatives with overlap, as RFC 8305 does with addresses.
package stagger

import (
	"context"
	"errors"
	"sync"
	"time"
)

// First calls try for each option in turn, and returns the first success or all errors. The next
// call starts when an earlier call fails, or after delay. Before First returns, it cancels all
// calls and waits for them. options must not be empty.
func First[O, R any](ctx context.Context, delay time.Duration, options []O, try func(context.Context, O) (R, error)) (R, error) {
	if len(options) == 1 {
		return try(ctx, options[0])
	}
	type result struct {
		value R
		err   error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, len(options))
	var errs []error
	for i := 0; len(errs) < len(options); i++ {
		var next <-chan time.Time
		if i < len(options) {
			option := options[i]
			running.Go(func() {
				value, err := try(ctx, option)
				results <- result{value, err}
			})
			next = time.After(delay)
		}
		select {
		case <-next:
		case r := <-results:
			if r.err == nil {
				return r.value, nil
			}
			errs = append(errs, r.err)
		}
	}
	var none R
	return none, errors.Join(errs...)
}
