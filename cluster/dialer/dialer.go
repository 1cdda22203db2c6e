// Package dialer connects the parts of a service to each other: frontends and backends to
// balancers, and backends to frontends. Connections are in memory, over TLS, or unencrypted within
// a machine.
//
// This package is unsupported: any release may change, move or delete it.
package dialer

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/internal/textcodec"
)

// A Dialer connects to balancers. The zero value uses unencrypted TCP.
type Dialer struct {
	// Dial, if set, replaces TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS, if set, secures the connection.
	TLS *tls.Config
}

// Reaches reports whether d may connect to addr. Unencrypted connections over a network are not
// allowed.
func (d Dialer) Reaches(addr string) bool {
	return d.Dial != nil || d.TLS != nil || Loopback(addr)
}

// bufferSize is the size in bytes of a control connection's read and write buffers. Messages are
// short and few, and there may be thousands of connections. gRPC's default is 32 KiB for each
// direction at each end.
const bufferSize = 4 << 10

// WindowSize is the flow control window of a control connection, in bytes. Without a fixed one, gRPC
// answers each heartbeat with a ping that measures the bandwidth, which triples the traffic.
const WindowSize = 512 << 10

// Codec is the codec of both ends of a control connection. No name, token or error needs more than its limit.
var Codec = textcodec.Codec{MaxString: 8 << 10}

// ServerOptions returns the options that set the buffer sizes and the codec for a server of control connections.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.ReadBufferSize(bufferSize), grpc.WriteBufferSize(bufferSize), grpc.ForceServerCodecV2(Codec)}
}

// Connect returns a connection to addr, which is opened when it is first used.
func (d Dialer) Connect(addr string) (*grpc.ClientConn, error) {
	secure := insecure.NewCredentials()
	if d.TLS != nil {
		secure = credentials.NewTLS(d.TLS)
	}
	conn, err := grpc.NewClient("passthrough:///"+addr,
		grpc.WithTransportCredentials(secure), grpc.WithContextDialer(orTCP(d.Dial)),
		grpc.WithReadBufferSize(bufferSize), grpc.WithWriteBufferSize(bufferSize),
		grpc.WithStaticStreamWindowSize(WindowSize), grpc.WithStaticConnWindowSize(WindowSize),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(Codec)),
		grpc.WithIdleTimeout(0), grpc.WithNoProxy())
	if err != nil {
		return nil, fmt.Errorf("balancer %s: %w", addr, err)
	}
	return conn, nil
}

// RoundTrip estimates a connection's round-trip time, in whole milliseconds, from the time that its
// first stream took to open. Opening takes one round trip for TCP, at least half of one for HTTP/2,
// and one and a half for TLS.
func (d Dialer) RoundTrip(opening time.Duration) time.Duration {
	if d.TLS == nil {
		opening *= 2
	}
	return (opening / 3).Truncate(time.Millisecond)
}

// Loopback reports whether addr, a "host:port", is known to be a loopback address.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}

// ToFrontend returns a function with which a backend connects to the frontend at addr. It uses no
// encryption on the loopback, and TLS if the frontend may be on another machine. dial, if not nil,
// replaces TCP.
func ToFrontend(addr string, dial func(ctx context.Context, addr string) (net.Conn, error), secure *tls.Config) func(context.Context) (net.Conn, error) {
	if Loopback(addr) {
		return func(ctx context.Context) (net.Conn, error) { return orTCP(dial)(ctx, addr) }
	}
	return func(ctx context.Context) (net.Conn, error) { return Secure(ctx, addr, dial, secure) }
}

// Secure connects to addr over TLS.
func Secure(ctx context.Context, addr string, dial dialFunc, secure *tls.Config) (net.Conn, error) {
	raw, err := orTCP(dial)(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(raw, secure)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

type dialFunc = func(ctx context.Context, addr string) (net.Conn, error)

func orTCP(dial dialFunc) dialFunc {
	if dial != nil {
		return dial
	}
	return longhaul.Dial
}
