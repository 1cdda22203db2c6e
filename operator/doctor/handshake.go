package doctor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
)

const (
	// handshakeTimeout is how long a router may take to respond. detectTimeout is the timeout for
	// probing whether a server speaks another protocol.
	handshakeTimeout = 5 * time.Second
	detectTimeout    = 3 * time.Second

	// ourVersion is the I2CP version that we send to a router. Older versions of i2pd echo it
	// instead of sending their own. The echo is recognisable, because routers that report their own
	// version never report this value.
	ourVersion = "0.9.50"
)

// A handshakeReply is a router's answer to GetDate.
type handshakeReply struct {
	version string
	// clockOffset is how far the router's clock is ahead of ours.
	clockOffset time.Duration
}

// Errors that occur after the connection is established.
var (
	errSilent   = errors.New("the server accepts the connection but does not respond")
	errNoI2CP   = errors.New("the server does not speak I2CP")
	errPassword = errors.New("the router rejects the user or password")
)

// A dialFunc connects to one address.
type dialFunc func(ctx context.Context) (net.Conn, error)

// handshake asks an I2CP server for its date.
func handshake(ctx context.Context, dial dialFunc, user, password string) (handshakeReply, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	conn, err := dial(ctx)
	if err != nil {
		return handshakeReply{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	hello := i2cp.GetDate{Version: ourVersion}
	if user != "" {
		hello.Options = i2p.Mapping{"i2cp.username": user, "i2cp.password": password}
	}
	frame, err := hello.AppendFrame([]byte{i2cp.ProtocolByte})
	if err != nil {
		return handshakeReply{}, fmt.Errorf("%w: %w", errPassword, err)
	}
	start := time.Now()
	conn.Write(frame) // if the peer has already closed the connection, the read reports it
	m, err := awaitDate(conn)
	if ctx.Err() != nil {
		return handshakeReply{}, errSilent
	}
	return handshakeReply{m.Version, m.Date.Sub(start.Add(time.Since(start) / 2))}, err
}

// awaitDate reads frames until it receives SetDate.
func awaitDate(conn net.Conn) (i2cp.SetDate, error) {
	in := i2cp.NewFrameReader(conn)
	for {
		kind, body, err := in.Next()
		switch {
		case errors.Is(err, io.EOF):
			return i2cp.SetDate{}, fmt.Errorf("%w: connection closed", errNoI2CP)
		case err != nil:
			return i2cp.SetDate{}, fmt.Errorf("%w: %w", errNoI2CP, err)
		case kind == i2cp.TypeDisconnect:
			return i2cp.SetDate{}, disconnectError(body)
		case kind == i2cp.TypeSetDate:
			m, err := i2cp.ParseSetDate(body)
			if err != nil || m.Date.IsZero() {
				return m, fmt.Errorf("%w: no date received", errNoI2CP)
			}
			return m, nil
		}
	}
}

// disconnectError returns the error for a Disconnect received instead of the date. Java I2P sends
// "Authorization failed".
func disconnectError(body []byte) error {
	m, err := i2cp.ParseDisconnect(body)
	if err != nil {
		return fmt.Errorf("%w: %w", errNoI2CP, err)
	}
	if strings.Contains(strings.ToLower(m.Reason), "auth") {
		return fmt.Errorf("%w: received %.80q", errPassword, m.Reason)
	}
	return fmt.Errorf("%w: received %.80q", errNoI2CP, m.Reason)
}

// handshakeFault maps a handshake error to a fault ID in Table and a description of the finding.
func handshakeFault(ctx context.Context, dial dialFunc, err error) (fault, found string) {
	found = err.Error()
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "router-refused", found
	case errors.Is(err, errPassword):
		return "router-password", found
	case !errors.Is(err, errSilent) && !errors.Is(err, errNoI2CP):
		return "router-unreachable", found
	}
	if p := otherProtocol(ctx, dial); p.fault != "" {
		return p.fault, p.found
	}
	if errors.Is(err, errSilent) {
		return "router-silent", found
	}
	return "router-stranger", found
}

// A protocol is one that a router speaks on a port other than I2CP's. It is recognised by sending a
// request and matching the prefix of the response.
type protocol struct{ fault, found, request, prefix string }

var otherProtocols = []protocol{
	{"router-sam", "a SAM bridge answers there", "HELLO VERSION\n", "HELLO REPLY"},
	{"router-http", "an HTTP server answers there", "GET / HTTP/1.0\r\n\r\n", "HTTP/"},
}

// otherProtocol returns the protocol that a server speaks instead of I2CP, or the zero value if it
// is not recognised.
func otherProtocol(ctx context.Context, dial dialFunc) protocol {
	matched := make([]bool, len(otherProtocols))
	var wg sync.WaitGroup
	for i, p := range otherProtocols {
		wg.Go(func() { matched[i] = respondsWith(ctx, dial, p.request, p.prefix) })
	}
	wg.Wait()
	for i, p := range otherProtocols {
		if matched[i] {
			return p
		}
	}
	return protocol{}
}

// respondsWith reports whether the server's response to request begins with prefix.
func respondsWith(ctx context.Context, dial dialFunc, request, prefix string) bool {
	ctx, cancel := context.WithTimeout(ctx, detectTimeout)
	defer cancel()
	conn, err := dial(ctx)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	io.WriteString(conn, request)
	got := make([]byte, len(prefix))
	_, err = io.ReadFull(conn, got)
	return err == nil && bytes.EqualFold(got, []byte(prefix))
}

// isAuthError reports whether err means that the server speaks I2CP, but rejects the user or
// password.
func isAuthError(err error) bool { return errors.Is(err, errPassword) }
