package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// usages are the extended key usages of every certificate: a balancer is a server to frontends and
// a client to other balancers.
var usages = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}

// requirements holds the conditions that a peer's certificate must meet.
type requirements struct {
	roots   *x509.CertPool
	cluster string
	roles   []Role // nil allows any role
	name    string // empty allows any name
	self    Identity
}

// verify checks a peer's certificate. It examines the claims first, since ErrCluster is a more
// helpful error than ErrUntrusted, but trusts none before the chain is verified.
func (w requirements) verify(certs []*x509.Certificate) error {
	if len(certs) == 0 {
		return fmt.Errorf("the peer presented %w: it must join the cluster first", ErrNoCertificate)
	}
	id, err := IdentityOf(certs[0])
	if err != nil {
		return err
	}
	if id.Cluster != w.cluster {
		return fmt.Errorf("peer %v %w; this cluster is %s", id, ErrCluster, w.cluster)
	}
	if err := w.verifyChain(certs[0]); err != nil {
		return fmt.Errorf("certificate of peer %v %w", id, err)
	}
	return w.verifyIdentity(id)
}

// verifyChain verifies leaf against the cluster's CAs. It accepts no intermediates: the CA signs
// every certificate itself.
func (w requirements) verifyChain(leaf *x509.Certificate) error {
	now := time.Now()
	for _, usage := range usages {
		_, err := leaf.Verify(x509.VerifyOptions{
			Roots:         w.roots,
			Intermediates: x509.NewCertPool(),
			CurrentTime:   now,
			KeyUsages:     []x509.ExtKeyUsage{usage},
		})
		if err != nil {
			return chainError(err, now)
		}
	}
	return nil
}

func (w requirements) verifyIdentity(id Identity) error {
	if w.roles != nil && !slices.Contains(w.roles, id.Role) {
		return fmt.Errorf("peer %v: %w, want %v; check the address", id, ErrRole, w.roles)
	}
	if id.Role == Backend && w.self.Role == Backend && id.Destination != w.self.Destination {
		return fmt.Errorf("peer %v: %w: the peer serves another Destination; check the address", id, ErrName)
	}
	if w.name != "" && id.Name != w.name {
		return fmt.Errorf("peer %v: %w, want %q; check the address", id, ErrName, w.name)
	}
	return nil
}

func chainError(err error, now time.Time) error {
	var invalid x509.CertificateInvalidError
	if errors.As(err, &invalid) && invalid.Reason == x509.Expired {
		if timeErr := checkTime(invalid.Cert, now); timeErr != nil {
			return timeErr
		}
	}
	return fmt.Errorf("is %w: %w", ErrUntrusted, err)
}

// checkTime returns ErrExpired or ErrNotYetValid, with the date and the fix.
func checkTime(cert *x509.Certificate, now time.Time) error {
	if now.After(cert.NotAfter) && cert.IsCA {
		return fmt.Errorf("%w on %s along with the cluster's CA: replace the CA", ErrExpired, date(cert.NotAfter))
	}
	if now.After(cert.NotAfter) {
		return fmt.Errorf("%w on %s: %s", ErrExpired, date(cert.NotAfter), renewHint)
	}
	if now.Before(cert.NotBefore) {
		return fmt.Errorf("is %w before %s: set the clocks of both machines", ErrNotYetValid, date(cert.NotBefore))
	}
	return nil
}

// PeerIdentity returns the identity of the peer on a connection that uses a config from this
// package. It returns false before the handshake is complete, and for a client without a
// certificate, which may only join.
func PeerIdentity(state tls.ConnectionState) (Identity, bool) {
	if !state.HandshakeComplete || len(state.PeerCertificates) == 0 {
		return Identity{}, false
	}
	id, err := IdentityOf(state.PeerCertificates[0])
	return id, err == nil
}
