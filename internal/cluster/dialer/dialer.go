// Package dialer connects the parts of a service to each other: frontends and backends to
// balancers, and backends to frontends. Connections are in memory, by TLS, or in the clear
// within a machine.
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
)

// A Dialer connects to balancers. Its zero value is TCP in the clear.
type Dialer struct {
	// Dial connects in place of TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS, if set, is used above the connection.
	TLS *tls.Config
}

// Reaches reports whether addr may be connected to: not in the clear over a network.
func (d Dialer) Reaches(addr string) bool {
	return d.Dial != nil || d.TLS != nil || Loopback(addr)
}

// buffer is how much of a control link's messages is read and written at once, in bytes:
// they are short and few, and there may be thousands of links. gRPC takes 32 KiB
// for each direction and end.
const buffer = 4 << 10

// ServerBuffers are those of a server of control links.
func ServerBuffers() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.ReadBufferSize(buffer), grpc.WriteBufferSize(buffer)}
}

// Connect makes a connection to addr that is opened when it is first used.
func (d Dialer) Connect(addr string) (*grpc.ClientConn, error) {
	secure := insecure.NewCredentials()
	if d.TLS != nil {
		secure = credentials.NewTLS(d.TLS)
	}
	conn, err := grpc.NewClient("passthrough:///"+addr,
		grpc.WithTransportCredentials(secure), grpc.WithContextDialer(orTCP(d.Dial)),
		grpc.WithReadBufferSize(buffer), grpc.WithWriteBufferSize(buffer),
		grpc.WithIdleTimeout(0), grpc.WithNoProxy())
	if err != nil {
		return nil, fmt.Errorf("balancer %s: %w", addr, err)
	}
	return conn, nil
}

// RoundTrip estimates a connection's round trip, in whole milliseconds, from the time that its first
// stream took to open. That is a round trip for TCP, half of one or more for HTTP/2, and one and a half
// for TLS.
func (d Dialer) RoundTrip(opening time.Duration) time.Duration {
	if d.TLS == nil {
		opening *= 2
	}
	return (opening / 3).Truncate(time.Millisecond)
}

// Loopback reports whether addr, "host:port", is surely on the loopback.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// ToFrontend is how a backend reaches the frontend at addr: in the clear on the
// loopback, and by TLS where it may be on another machine. dial connects in place
// of TCP if it is not nil.
func ToFrontend(addr string, dial func(ctx context.Context, addr string) (net.Conn, error), secure *tls.Config) func(context.Context) (net.Conn, error) {
	if Loopback(addr) {
		return func(ctx context.Context) (net.Conn, error) { return orTCP(dial)(ctx, addr) }
	}
	return func(ctx context.Context) (net.Conn, error) { return Secure(ctx, addr, dial, secure) }
}

// Secure connects to addr by TLS.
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
	return func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
}
