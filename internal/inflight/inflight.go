// Package inflight counts work in progress, and lets a caller wait until there is none. Unlike with a
// sync.WaitGroup, work may begin during the wait, and the wait can be canceled.
//
//	defer counter.Begin()()
package inflight

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

const pollInterval = 20 * time.Millisecond

// A Counter counts work in progress. The zero value is ready to use.
type Counter struct{ active atomic.Int64 }

// Begin adds one piece of work, until end is first called.
func (c *Counter) Begin() (end func()) {
	c.active.Add(1)
	return sync.OnceFunc(func() { c.active.Add(-1) })
}

// Wait reports whether all work has finished before ctx was canceled.
func (c *Counter) Wait(ctx context.Context) bool {
	for c.active.Load() > 0 {
		if !retry.Sleep(ctx, pollInterval) {
			return false
		}
	}
	return true
}
