package pki

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"
)

// ServerTLS returns the configuration of a server that also accepts joining nodes. A client may
// present no certificate, and then has no PeerIdentity. A certificate that it presents must belong
// to the cluster, in any role. Only TLS 1.3 is allowed.
func ServerTLS(r *Reloader, alpn ...string) *tls.Config {
	return serverConfig(r, alpn, func(certs []*x509.Certificate) error {
		if len(certs) == 0 {
			return nil
		}
		return r.requirements(nil, "").verify(certs)
	})
}

// MutualTLS returns the configuration of a server whose clients must have a certificate with one of
// the roles. For example, raft accepts only balancers.
func MutualTLS(r *Reloader, roles []Role, alpn ...string) *tls.Config {
	allowed := append([]Role{}, roles...) // never nil: an empty list must allow no role, and nil allows all
	return serverConfig(r, alpn, func(certs []*x509.Certificate) error {
		return r.requirements(allowed, "").verify(certs)
	})
}

// DemandTLS is like MutualTLS, but crypto/tls also requires and verifies the client certificate,
// against the currently trusted CAs. It is for servers that check ClientAuth in their
// configuration.
func DemandTLS(r *Reloader, roles []Role, alpn ...string) *tls.Config {
	base := MutualTLS(r, roles, alpn...)
	base.ClientAuth = tls.RequireAndVerifyClientCert
	base.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		c := base.Clone()
		c.GetConfigForClient = nil
		c.ClientCAs = x509.NewCertPool()
		c.ClientCAs.AppendCertsFromPEM(r.Credentials().CAPEM())
		return c, nil
	}
	return base
}

// ClientTLS returns the configuration of a client whose server must have the given role (Balancer
// if "") and name (any if "").
func ClientTLS(r *Reloader, role Role, name string, alpn ...string) *tls.Config {
	role = cmp.Or(role, Balancer)
	c := baseConfig(alpn, func(certs []*x509.Certificate) error {
		return r.requirements([]Role{role}, name).verify(certs)
	})
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		own := r.Credentials()
		// Report this here, since the server's refusal would be a bare alert.
		if err := own.Check(time.Now()); err != nil {
			return nil, fmt.Errorf("own %w", err)
		}
		return own.certificate(), nil
	}
	return c
}

// JoinTLS returns the configuration of a client that has a token but no certificate yet. It accepts
// a balancer of the token's cluster whose CA has the public key that the token pins.
func JoinTLS(t *Token, alpn ...string) *tls.Config {
	return baseConfig(alpn, t.verify)
}

func (r *Reloader) requirements(roles []Role, name string) requirements {
	c := r.Credentials()
	return requirements{roots: c.pool, cluster: c.identity.Cluster, roles: roles, name: name, self: c.identity}
}

func serverConfig(r *Reloader, alpn []string, verify func([]*x509.Certificate) error) *tls.Config {
	c := baseConfig(alpn, verify)
	c.ClientAuth = tls.RequestClientCert
	c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return r.Credentials().certificate(), nil
	}
	return c
}

// baseConfig leaves all certificate verification to verify, which crypto/tls would also call for
// resumed sessions. Resumption is disabled, since a full handshake costs only 1 ms.
func baseConfig(alpn []string, verify func([]*x509.Certificate) error) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             alpn,
		SessionTicketsDisabled: true,
		InsecureSkipVerify:     true, // skips only host name checks; see the package comment
		VerifyConnection: func(s tls.ConnectionState) error {
			return verify(s.PeerCertificates)
		},
	}
}
