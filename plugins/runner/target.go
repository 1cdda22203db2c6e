package runner

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

const (
	pollInterval = 20 * time.Millisecond
	dialTimeout  = 2 * time.Second
	// refusalTimeout is how long the kernel may take to refuse a datagram to a local port.
	refusalTimeout = 100 * time.Millisecond
)

// A Target is where a proxy connects.
type Target struct {
	Network, Address string // as for net.Dial
	IsHTTP           bool
}

// ParseTarget parses a setting target that the proxy has accepted.
func ParseTarget(setting string) Target {
	scheme, rest, _ := strings.Cut(setting, ":")
	if scheme == "unix" || scheme == "unix-stream" {
		return Target{Network: "unix", Address: strings.TrimPrefix(rest, "//"), IsHTTP: scheme == "unix"}
	}

	u, err := url.Parse(setting)
	if err != nil {
		return Target{}
	}

	t := Target{
		Network: "tcp",
		Address: net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme)),
		IsHTTP:  strings.HasPrefix(u.Scheme, "http"),
	}
	if u.Scheme == "udp" {
		t.Network = "udp"
	}
	return t
}

// accepts reports whether a server listens. One for UDP gets an empty datagram.
func (t Target) accepts(ctx context.Context) bool {
	dialer := net.Dialer{Timeout: dialTimeout}
	conn, err := dialer.DialContext(ctx, t.Network, t.Address)
	if err != nil {
		return false
	}
	defer conn.Close()

	if t.Network != "udp" {
		return true
	}

	conn.SetDeadline(time.Now().Add(refusalTimeout))
	_, err = conn.Write(nil)
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return err == nil || errors.Is(err, os.ErrDeadlineExceeded)
}

// await waits until a server listens, and returns false if ctx is canceled first. The host enforces the start-limit.
func (t Target) await(ctx context.Context) bool {
	for !t.accepts(ctx) {
		if !retry.Sleep(ctx, pollInterval) {
			return false
		}
	}
	return true
}
