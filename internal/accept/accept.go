// Package accept implements an accept loop that serves each connection in its own goroutine. It is
// independent of the protocol.
//
//	err := accept.Each(ctx, ln, "accept SAM clients", func(ctx context.Context, nc net.Conn) { ... })
package accept

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

const (
	// maxAttempts is the number of consecutive Accept failures, spanning about 2 s, after which an
	// error is permanent.
	maxAttempts = 10
	retryDelay  = 40 * time.Millisecond
)

// Each calls serve in a new goroutine for each connection of ln, with a context derived from ctx.
// When ctx is done, it closes ln, waits for all calls to return, and returns nil. If ln fails
// permanently, it shuts down in the same way and returns an error prefixed with op. serve must
// close its connection.
func Each(ctx context.Context, ln net.Listener, op string, serve func(ctx context.Context, nc net.Conn)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer context.AfterFunc(ctx, func() { ln.Close() })()
	var group sync.WaitGroup
	defer group.Wait()
	defer ln.Close()
	defer cancel() // must run before Wait
	for {
		nc, err := next(ctx, ln)
		if ctx.Err() != nil {
			if err == nil {
				nc.Close()
			}
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s on %v: %w", op, ln.Addr(), err)
		}
		group.Go(func() { serve(ctx, nc) })
	}
}

// next accepts a connection, retrying after temporary errors such as too many open files.
func next(ctx context.Context, ln net.Listener) (net.Conn, error) {
	for try := 1; ; try++ {
		nc, err := ln.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) || try == maxAttempts {
			return nc, err
		}
		if !retry.Sleep(ctx, time.Duration(try)*retryDelay) {
			return nil, err
		}
	}
}
