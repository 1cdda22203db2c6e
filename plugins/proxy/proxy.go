// Package proxy is a service that forwards visitors to a local server that knows nothing of I2P:
// HTTP, TCP or UDP, with or without TLS. It replaces a server tunnel of i2pd or Java I2P.
//
//	err := backend.Run(ctx, host, &proxy.Service{Target: "http://127.0.0.1:8080"})
//
// An HTTP target learns the visitor's Destination from the same headers as behind those routers
// (X-I2P-DestB32 and others), which visitors cannot set. Headers that could identify the host are
// removed from responses.
//
// Without UniqueLocal all visitors reach the target from this host's address. A target that trusts
// 127.0.0.1, as status pages and databases often do, then trusts them all.
package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/onelease/onelease/backend"
)

// Service forwards to one target. Target must be set.
type Service struct {
	Target          string           `toml:"target" comment:"the server: http://, https://, tcp://, tls:// or udp://HOST:PORT, or unix:/PATH for HTTP; required"`
	Port            uint16           `toml:"port" comment:"I2P port; 0 is every port without a service of its own"`
	MaxPerRemote    int              `toml:"max-per-remote" comment:"concurrent requests, streams or UDP sockets per visitor; -1 is no limit"`
	SpoofHost       string           `toml:"spoof-host" comment:"Host header for an HTTP target, instead of the visitor's"`
	RejectInproxy   bool             `toml:"reject-inproxy" comment:"refuse requests through a proxy from the web"`
	MaxBody         backend.Size     `toml:"max-body" comment:"largest request body"`
	ResponseTimeout backend.Duration `toml:"response-timeout" comment:"time for an HTTP target to begin its response"`
	CheckInterval   backend.Duration `toml:"check-interval" comment:"time between health checks; 0s is 2s on one of several backends, else 1m for HTTP and 10m for TCP"`

	DefaultPort bool `toml:"default-port" comment:"besides port, serve visitors that name no port or one without a service"`
	UniqueLocal bool `toml:"unique-local" comment:"connect from a different 127.x.y.z for each visitor"`

	Allow []string `toml:"allow" comment:"admit only these visitors (b32 addresses or base64 hashes); empty admits all"`
	Block []string `toml:"block" comment:"refuse these visitors"`

	StreamsPerMinute      int `toml:"streams-per-minute" comment:"new streams per visitor; 0 is no limit"`
	StreamsPerHour        int `toml:"streams-per-hour" comment:"new streams per visitor"`
	StreamsPerDay         int `toml:"streams-per-day" comment:"new streams per visitor"`
	TotalStreamsPerMinute int `toml:"total-streams-per-minute" comment:"new streams of all visitors; 0 is no limit"`
	TotalStreamsPerHour   int `toml:"total-streams-per-hour" comment:"new streams of all visitors"`
	TotalStreamsPerDay    int `toml:"total-streams-per-day" comment:"new streams of all visitors"`

	TLSCA         string `toml:"tls-ca" comment:"PEM file of certificates to trust instead of the system's"`
	TLSServerName string `toml:"tls-server-name" comment:"name to request and verify instead of the target's host"`
	TLSInsecure   bool   `toml:"tls-insecure" comment:"do not verify the target's certificate"`
}

// SetDefaults implements backend.Settings.
func (s *Service) SetDefaults() {
	s.MaxPerRemote = cmp.Or(s.MaxPerRemote, 32) // a browser has 6 to 8
	s.MaxBody = cmp.Or(s.MaxBody, 32<<20)       // half an hour at I2P's usual speeds
	s.ResponseTimeout = cmp.Or(s.ResponseTimeout, backend.Duration(time.Minute))
}

// Check implements backend.Settings. It does not connect to the target, which may start later.
func (s *Service) Check() error {
	_, err := s.prepare()
	return err
}

// prepare checks the settings and reads the files that they name.
func (s *Service) prepare() (p *proxy, err error) {
	p = &proxy{Service: *s}
	p.SetDefaults()
	p.turns.most = p.MaxPerRemote
	if p.target, err = parseTarget(s.Target); err != nil {
		return nil, fmt.Errorf("proxy: setting target: %w", err)
	}
	if err := cmp.Or(s.check(p.target), p.prepareTLS(), p.prepareGate(), p.checkUniqueLocal()); err != nil {
		return nil, fmt.Errorf("proxy: %w", err)
	}
	return p, nil
}

func (s *Service) check(t target) error {
	switch {
	case !t.http && s.SpoofHost != "":
		return fmt.Errorf("setting spoof-host is for HTTP: remove it, or make target http:// instead of %q", s.Target)
	case !t.http && s.RejectInproxy:
		return fmt.Errorf("setting reject-inproxy is for HTTP: remove it, or make target http:// instead of %q", s.Target)
	case strings.ContainsAny(s.SpoofHost, "/ \t\r\n"):
		return fmt.Errorf("setting spoof-host: %q is not a host name such as example.i2p or localhost:8080", s.SpoofHost)
	case s.MaxBody < 0:
		return errors.New("setting max-body is negative: leave it out to get the default")
	case t.network == "udp" && s.CheckInterval != 0:
		return errors.New("setting check-interval: a UDP target cannot be checked: remove the setting")
	}
	if err := s.CheckInterval.Check(); err != nil {
		return fmt.Errorf("setting check-interval: %w", err)
	}
	if err := s.ResponseTimeout.Check(); err != nil {
		return fmt.Errorf("setting response-timeout: %w", err)
	}
	return nil
}

// Serve serves until ctx is canceled. Open requests then have backend.TimeToEnd. It fails if Check
// does, or if the port cannot be opened. An unreachable target is logged, shown to visitors, and
// reported by backend.ReportHealth.
func (s *Service) Serve(ctx context.Context, node backend.Node) error {
	p, err := s.prepare()
	if err != nil {
		return err
	}
	p.health.log = node.Logger().With("service", "proxy", "target", p.Target)
	p.health.failures = make(chan struct{}, 1)
	onPort := func(port uint16) backend.Service { return backend.Listener(port, p.tunnel) }
	switch {
	case p.target.http:
		h := p.handler()
		defer h.close()
		onPort = func(port uint16) backend.Service { return backend.HTTP(port, h) }
	case p.target.network == "udp":
		onPort = func(port uint16) backend.Service { return backend.Packets(backend.UDP, port, p.relay) }
	}
	service := onPort(p.Port)
	if p.DefaultPort && p.Port != 0 {
		service = backend.Services(service, onPort(0))
	}
	if p.target.network != "udp" {
		watched, stop := context.WithCancel(ctx)
		defer stop()
		go p.watch(watched, node)
	}
	if p.gate != nil {
		node = gatedNode{node, p.gate}
	}
	if err := service.Serve(ctx, node); err != nil {
		return fmt.Errorf("proxy: %w", err)
	}
	return nil
}

// A proxy is a running Service.
type proxy struct {
	Service
	target target
	tls    *tls.Config // nil unless the target speaks TLS
	gate   *gate       // nil if all visitors are admitted
	health health
	turns  turns
}

var _ backend.Settings = (*Service)(nil)
