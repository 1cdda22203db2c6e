package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/userfile"
)

// dialTimeout bounds a connection to the target, including its TLS handshake.
const dialTimeout = 10 * time.Second

// A target is the server that a Service forwards to.
type target struct {
	http             bool
	network, address string // as for net.Dial
	tls              bool
}

var schemes = map[string]struct {
	target
	defaultPort string
}{
	"http":  {target{http: true, network: "tcp"}, "80"},
	"https": {target{http: true, network: "tcp", tls: true}, "443"},
	"tcp":   {target{network: "tcp"}, ""},
	"tls":   {target{network: "tcp", tls: true}, ""},
	"udp":   {target{network: "udp"}, ""},
}

var errTarget = errors.New("want http://HOST:PORT, the same with https, tcp, tls or udp, unix:/PATH or unix-stream:/PATH; such as http://127.0.0.1:8080")

func parseTarget(text string) (target, error) {
	if text == "" {
		return target{}, fmt.Errorf("value is empty: %w", errTarget)
	}
	if kind, path, _ := strings.Cut(text, ":"); kind == "unix" || kind == "unix-stream" {
		path = strings.TrimPrefix(path, "//")
		if !filepath.IsAbs(path) {
			return target{}, fmt.Errorf("%q is not an absolute path: %w", path, errTarget)
		}
		return target{http: kind == "unix", network: "unix", address: path}, nil
	}
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Hostname() == "":
		return target{}, fmt.Errorf("cannot parse %q: %w", text, errTarget)
	case schemes[u.Scheme].network == "":
		return target{}, fmt.Errorf("%q: %w", u.Scheme, errTarget)
	case u.User != nil || u.RawQuery != "" || u.Fragment != "" || (u.Path != "" && u.Path != "/"):
		return target{}, fmt.Errorf("%q has more than a host and a port: %w", u.Redacted(), errTarget)
	}
	scheme := schemes[u.Scheme]
	port := cmp.Or(u.Port(), scheme.defaultPort)
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return target{}, fmt.Errorf("%q has no port from 1 to 65535: %w", text, errTarget)
	}
	scheme.address = net.JoinHostPort(u.Hostname(), port)
	return scheme.target, nil
}

// prepareTLS sets p.tls, if the target speaks TLS.
func (p *proxy) prepareTLS() error {
	switch {
	case !p.target.tls && (p.TLSCA != "" || p.TLSServerName != "" || p.TLSInsecure):
		return fmt.Errorf("settings tls-ca, tls-server-name and tls-insecure need a target with https:// or tls://, not %q", p.Target)
	case !p.target.tls:
		return nil
	case p.TLSInsecure && p.TLSCA != "":
		return errors.New("setting tls-ca has no effect with tls-insecure: remove one of them")
	}
	host, _ := splitHost(p.target.address)
	p.tls = &tls.Config{ServerName: cmp.Or(p.TLSServerName, host), InsecureSkipVerify: p.TLSInsecure}
	if p.TLSCA == "" {
		return nil
	}
	text, err := userfile.Read(p.TLSCA, 1<<20, "certificate file")
	if err != nil {
		return fmt.Errorf("setting tls-ca: %w", err)
	}
	p.tls.RootCAs = x509.NewCertPool()
	if !p.tls.RootCAs.AppendCertsFromPEM(userfile.PEM(text)) {
		return fmt.Errorf("setting tls-ca: %s has no certificate in PEM format", p.TLSCA)
	}
	return nil
}

// dial connects to the target from the address source, or from any address if source is zero.
func (p *proxy) dial(ctx context.Context, source netip.Addr) (net.Conn, error) {
	return p.dialFor(ctx, source, nil)
}

// dialFor is like dial, for a visitor's stream.
func (p *proxy) dialFor(ctx context.Context, source netip.Addr, stream net.Conn) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	var dialer net.Dialer
	local := netip.AddrPortFrom(source, 0)
	switch {
	case source.IsValid() && p.target.network == "udp":
		dialer.LocalAddr = net.UDPAddrFromAddrPort(local)
	case source.IsValid():
		dialer.LocalAddr = net.TCPAddrFromAddrPort(local)
	}
	conn, err := p.dialWith(ctx, dialer)
	if err != nil {
		return nil, err
	}
	p.noteSource(conn)
	p.health.recordConnection()
	if err := p.announce(conn, stream); err != nil {
		conn.Close()
		return nil, err
	}
	if p.tls == nil {
		return conn, nil
	}
	encrypted := tls.Client(conn, p.tls)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, &net.OpError{Op: "dial", Net: "tls", Addr: conn.RemoteAddr(), Err: handshakeError{err}}
	}
	return encrypted, nil
}

// A handshakeError is a failed TLS handshake with the target.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }
