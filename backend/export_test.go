package backend

import (
	"context"
	"io"
)

// The tests that run a service on a Host are external, since package host imports this one.

const (
	BodyStallTimeout    = bodyStallTimeout
	DutyPollInterval    = dutyPollInterval
	FirstRequestTimeout = firstRequestTimeout
	HeaderTimeout       = headerTimeout
	InitialHPACK        = initialHPACK
	KeepAlive           = keepAlive
	MaxReadAhead        = maxReadAhead
	MinBodyRate         = minBodyRate
	RefusedBodyTimeout  = refusedBodyTimeout
	SafeFrameSize       = safeFrameSize
	SmallBody           = smallBody
)

var ErrSize = errSize

// PageReporter is the optional method through which HTTP reports to its Node.
type PageReporter = pageReporter

// ReadAhead returns the number of bytes that a request's body has read ahead of its handler.
func ReadAhead(body io.Reader) int {
	b := body.(*requestBody)
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ahead.Len()
}

// CountsAsLarge reports whether a request's body counts in largeReadAheads.
func CountsAsLarge(body io.Reader) bool { return body.(*requestBody).isLarge }

// WatchDraining returns a function that returns what Draining would for a new request to node.
func WatchDraining(ctx context.Context, node Node) func() <-chan struct{} {
	return newDrainSignal(ctx, ctx, node).update
}
