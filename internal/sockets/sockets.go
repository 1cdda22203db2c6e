// Package sockets abstracts the stream sockets of a process, so that several whole machines can run
// in one process on a virtual clock. Package routerenv does the same for a router's transport.
package sockets

import (
	"context"
	"net"
)

// A Network opens stream sockets.
type Network interface {
	Listen(address string) (net.Listener, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
}

type contextKey struct{}

// NewContext returns a context that makes services use n, which may be nil. Services are created
// from their settings alone, so their context is the only way to reach them.
func NewContext(ctx context.Context, n Network) context.Context {
	return context.WithValue(ctx, contextKey{}, n)
}

// FromContext returns the Network of ctx, or nil for the operating system's.
func FromContext(ctx context.Context) Network {
	n, _ := ctx.Value(contextKey{}).(Network)
	return n
}
