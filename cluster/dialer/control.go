package dialer

import (
	"context"
	"crypto/tls"
	"net"

	"google.golang.org/grpc"
)

// Config specifies how to reach the balancers.
type Config struct {
	// Balancers are the balancers' control addresses, in any order. A follower redirects to the
	// leader's Raft address, which is dialed in the same way. Package balancer/controlplane serves both
	// protocols at one address. If your own balancers use two, Dial must translate the Raft address.
	Balancers []string
	// Discover, if set, returns the addresses of balancers that have joined the cluster later. It
	// must not block.
	Discover func() []string
	// Dial, if set, replaces TCP, for example with an in-memory connection.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Conn, if set, is used instead of a connection, for a single balancer in the same process.
	Conn grpc.ClientConnInterface
	// TLS secures the connection, with a client certificate. Without it, the balancers must be on a
	// loopback address or reached through Dial.
	TLS *tls.Config
}
