// Package echo is a service that returns every datagram to its sender and echoes every stream. It
// is the smallest service, useful for testing a deployment.
//
//	err := host.Run(ctx, h, echo.Service{Port: 7})
//
// Programs can link the package; plugins/echo/cmd/echo runs it as a plugin.
//
// It answers Datagram and Datagram2, which are signed. It answers Datagram3 and UDP only if
// configured to, because their senders can be forged. Raw datagrams cannot be answered.
package echo

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p/datagram"
)

// Service echoes on one port. The zero value is ready to use.
type Service struct {
	Port       uint16         `toml:"port" comment:"I2P port; 0 is every port without a service of its own"`
	Kinds      []backend.Kind `toml:"kinds" comment:"kinds of datagram to answer"`
	MaxStreams int            `toml:"max-streams" zero:"-1" comment:"concurrent streams; 0 or -1 leaves the stream port to other services"`
}

// SetDefaults implements backend.Settings.
func (s *Service) SetDefaults() {
	if len(s.Kinds) == 0 {
		s.Kinds = []backend.Kind{backend.Datagram, backend.Datagram2}
	}
	if s.MaxStreams == 0 {
		s.MaxStreams = 100
	}
}

// Check implements backend.Settings.
func (s Service) Check() error {
	for i, kind := range s.Kinds {
		if _, err := kind.MarshalText(); err != nil {
			return fmt.Errorf("echo: setting kinds: %w", err)
		}
		if slices.Contains(s.Kinds[:i], kind) {
			return fmt.Errorf("echo: setting kinds: %v is listed twice", kind)
		}
	}
	return nil
}

// Serve echoes until ctx is canceled. It fails if a port cannot be opened.
func (s Service) Serve(ctx context.Context, node backend.Node) error {
	if err := s.Check(); err != nil {
		return err
	}
	s.SetDefaults()
	log := node.Logger().With("service", "echo")
	var services []backend.Service
	for _, kind := range s.Kinds {
		service := backend.Packets(kind, s.Port, func(_ context.Context, conn net.PacketConn) error {
			return echoPackets(conn, log.With("kind", kind.String()))
		})
		if kind == backend.Datagram && slices.Contains(s.Kinds, backend.Datagram2) {
			service = unlessTransient(service, log)
		}
		services = append(services, service)
	}
	if s.MaxStreams > 0 {
		services = append(services, backend.Listener(s.Port, s.echoStreams))
	}
	if err := backend.Services(services...).Serve(ctx, node); err != nil {
		return fmt.Errorf("echo: %w", err)
	}
	return nil
}

// unlessTransient wraps service so that it is skipped if the key cannot sign Datagrams. A backend
// in a cluster signs with a transient key, and the Datagram format has no field for the offline
// signature that such a key needs.
func unlessTransient(service backend.Service, log *slog.Logger) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		err := service.Serve(ctx, node)
		if !errors.Is(err, backend.ErrConfig) {
			return err
		}
		log.Info("Datagram disabled; answering only Datagram2", "err", err)
		<-ctx.Done()
		return nil
	})
}

// echoPackets echoes datagrams until conn is closed.
func echoPackets(conn net.PacketConn, log *slog.Logger) error {
	buffer := make([]byte, datagram.MaxSize)
	for {
		n, from, err := conn.ReadFrom(buffer)
		if err != nil {
			return err
		}
		// Datagrams may be lost anywhere, so a failure to send one is not an error.
		if _, err := conn.WriteTo(buffer[:n], from); err != nil {
			log.Debug("cannot send reply", "err", err)
		}
	}
}

var (
	_ backend.Service  = Service{}
	_ backend.Settings = (*Service)(nil)
)
