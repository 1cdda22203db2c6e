package frontendprocess

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/stock/guest"
)

// A guestServer lets guests open their own Destinations on a frontend's router, as configured in
// the frontend's file.
type guestServer struct{ *Config }

// server listens for guests of f's router, and returns a function that serves them. Without
// --guests the server is nil, and serve returns immediately.
func (g *guestServer) server(f *frontend.Frontend, cfg frontend.Config, creds *pki.Reloader) (server *guest.Server, serve func(context.Context) error, err error) {
	if g.Guests == "" {
		return nil, func(context.Context) error { return nil }, nil
	}
	ln, err := net.Listen("tcp", g.Guests)
	if err != nil {
		return nil, nil, fmt.Errorf("listen for guests: %w", err)
	}
	ln, tlsConfig := f.Guard(ln, guestTLS(creds, guest.ALPN))
	status := f.Status()
	server, err = guest.NewServer(guest.ServerConfig{
		Frontend:      func() (frontend.Config, error) { return guestTemplate(f.Status(), cfg) },
		Name:          cfg.Name,
		Member:        status.Member && !status.Refuge,
		Publisher:     status.Publisher,
		Refuge:        status.Refuge,
		TLS:           tlsConfig,
		BackendName:   guestName,
		Backends:      g.GuestsOf,
		MaxGuests:     g.GuestsMax,
		MaxPerBackend: g.GuestsPerBackend,
		Logger:        cfg.Logger,
	})
	if err != nil {
		ln.Close()
		return nil, nil, err
	}
	cfg.Logger.Info("listening for guests", "addr", ln.Addr().String(), "allowed", g.GuestsOf)
	return server, func(ctx context.Context) error {
		defer server.Close()
		return server.Serve(ctx, ln)
	}, nil
}

// guestName returns the name in a guest's certificate. It rejects the backends of added
// Destinations, whose names need not be unique in the cluster.
func guestName(cert *x509.Certificate) (string, error) {
	id, err := pki.IdentityOf(cert)
	if err == nil && id.Destination != "" {
		err = errors.New("the backend of an added Destination cannot be a guest: join with --role guest")
	}
	return id.Name, err
}

// guestTemplate returns the configuration template for guests' frontends, which inherit the router
// compatibility settings that this frontend has detected.
func guestTemplate(status frontend.Status, cfg frontend.Config) (frontend.Config, error) {
	if status.Quirk == frontend.Auto {
		return frontend.Config{}, errors.New("the frontend is still testing how its router reads i2cp.dontPublishLeaseSet")
	}
	return frontend.Config{
		Router:      cfg.Router,
		DontPublish: status.Quirk,
		Hybrid:      func(context.Context) bool { return status.Hybrid },
	}, nil
}

// guestTLS returns a TLS configuration that accepts the cluster's guests. It also accepts backends,
// since a guest that release 0.1 has set up has a backend's certificate.
func guestTLS(creds *pki.Reloader, alpn ...string) *tls.Config {
	return pki.DemandTLS(creds, []pki.Role{pki.Guest, pki.Backend}, alpn...)
}
