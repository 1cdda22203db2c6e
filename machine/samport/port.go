package samport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"

	"github.com/onelease/onelease/internal/sockets"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/plugins/sambridge"
)

// Errors of Port.Reload.
var (
	// ErrTLS is returned for a reload that would enable or disable TLS.
	ErrTLS = errors.New("restart the bridge to enable or disable TLS")
	// ErrUsers is returned for a reload that would change the path of the users file.
	ErrUsers = errors.New("restart the bridge to add, remove or change --users")
)

// A Port holds the sockets, users and certificate of a bridge.
type Port struct {
	settings  Settings
	users     *sambridge.Users
	cert      atomic.Pointer[tls.Certificate] // for new connections; nil without TLS
	listeners []net.Listener
	packets   net.PacketConn
}

// New reads the files that the settings name.
func New(s Settings) (_ *Port, err error) {
	p := &Port{settings: s, users: new(sambridge.Users)}
	if s.Users != "" {
		p.users, err = sambridge.OpenUsers(s.Users)
		if err != nil {
			return nil, err
		}
	}

	cert, err := s.certificate()
	if err != nil {
		return nil, err
	}
	p.cert.Store(cert)
	return p, nil
}

// certificate loads the TLS certificate. It returns nil if none is configured.
func (s *Settings) certificate() (*tls.Certificate, error) {
	if s.TLSCert == "" {
		return nil, nil
	}
	cert, err := userfile.KeyPair(s.TLSCert, s.TLSKey)
	if err != nil {
		return nil, fmt.Errorf("certificate: %w", err)
	}
	return &cert, nil
}

// Listen opens the sockets. The last arguments are those of Settings.Check. The caller must call Close, even
// after an error.
func (p *Port) Listen(ctx context.Context, listen []string, udp, prefix string) error {
	for _, addr := range listen {
		ln, err := listenTCP(ctx, addr)
		if err != nil {
			return fmt.Errorf("listen for SAM clients: %w; if a router serves SAM there, your programs reach that router instead: "+
				"disable or move its port ([sam] in i2pd.conf), or give both %slisten and your programs another one", err, prefix)
		}
		p.listeners = append(p.listeners, ln)
	}
	if udp == NoUDP {
		return nil
	}

	packets, err := net.ListenPacket("udp", udp)
	if err != nil {
		return fmt.Errorf("listen for datagrams: %w; if a router serves SAM there, give another %sudp, or none", err, prefix)
	}
	p.packets = packets
	return nil
}

func listenTCP(ctx context.Context, addr string) (net.Listener, error) {
	if network := sockets.FromContext(ctx); network != nil {
		return network.Listen(addr)
	}
	return net.Listen("tcp", addr)
}

// Config returns the configuration of a bridge on the Port. It lacks a Hosting or a Site.
func (p *Port) Config(log *slog.Logger) sambridge.Config {
	s := &p.settings
	config := sambridge.Config{
		Listeners:       p.listeners,
		Packets:         p.packets,
		Users:           p.users,
		Logger:          log,
		AllowPlain:      s.AllowPlain,
		Auth:            s.Auth,
		ForwardAnywhere: s.ForwardAnywhere,
		Limits:          sambridge.Limits{Conns: s.MaxConnections, Streams: s.MaxStreams},
	}
	if s.TLSCert != "" {
		config.TLS = &tls.Config{
			MinVersion:     tls.VersionTLS12,
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.cert.Load(), nil },
		}
	}
	return config
}

// Addrs returns the addresses that clients connect to.
func (p *Port) Addrs() (addrs []string) {
	for _, ln := range p.listeners {
		addrs = append(addrs, ln.Addr().String())
	}
	return addrs
}

// UDPAddr returns the address that clients send datagrams to, or "" if there is none.
func (p *Port) UDPAddr() string {
	if p.packets == nil {
		return ""
	}
	return p.packets.LocalAddr().String()
}

// Reload reads the users and next's certificate, and calls commit once they are known to be valid.
// After an error nothing has changed.
func (p *Port) Reload(next Settings, commit func() error) error {
	switch {
	case (next.TLSCert == "") != (p.settings.TLSCert == ""):
		return ErrTLS
	case next.Users != p.settings.Users:
		return ErrUsers
	}

	cert, err := next.certificate()
	if err != nil {
		return err
	}
	if err := p.users.Reload(commit); err != nil {
		return err
	}
	p.cert.Store(cert)
	return nil
}

// Close closes the sockets.
func (p *Port) Close() {
	for _, ln := range p.listeners {
		ln.Close()
	}
	if p.packets != nil {
		p.packets.Close()
	}
}
