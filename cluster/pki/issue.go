package pki

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net/url"
	"time"
)

// DefaultLife is the default lifetime of a certificate: long enough for a service to run unattended
// for a year.
const DefaultLife = 365 * 24 * time.Hour

// Issue creates a server and client certificate for id. It is valid from five minutes before now,
// to allow for clock skew, for the given lifetime (DefaultLife if 0), but no longer than the CA.
// The result is in PEM, followed by the CA's certificate. The errors are ErrInvalid, ErrCluster,
// and ErrExpired for the CA.
func (ca *CA) Issue(id Identity, public crypto.PublicKey, lifetime time.Duration, now time.Time) ([]byte, error) {
	lifetime = cmp.Or(lifetime, DefaultLife)
	key, err := ca.checkIssue(id, public, lifetime, now)
	if err != nil {
		return nil, fmt.Errorf("issue certificate: %w", err)
	}
	template := leafTemplate(id, now)
	template.NotAfter = earlier(now.Add(lifetime), ca.cert.NotAfter)
	der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, key, ca.key())
	if err != nil {
		return nil, fmt.Errorf("issue certificate for %v: %w", id, err)
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: pemCert, Bytes: der}), ca.CertPEM()...), nil
}

func (ca *CA) checkIssue(id Identity, public crypto.PublicKey, lifetime time.Duration, now time.Time) (*ecdsa.PublicKey, error) {
	if err := id.Validate(); err != nil {
		return nil, err
	}
	if id.Cluster != ca.cluster {
		return nil, fmt.Errorf("%v %w; this CA's cluster is %s", id, ErrCluster, ca.cluster)
	}
	if lifetime < 0 {
		return nil, fmt.Errorf("lifetime is %v: want more than 0: %w", lifetime, ErrInvalid)
	}
	if !now.Before(ca.cert.NotAfter) {
		return nil, fmt.Errorf("the cluster's CA %w on %s: replace it", ErrExpired, date(ca.cert.NotAfter))
	}
	return checkPublic(public)
}

func leafTemplate(id Identity, now time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: string(id.Role) + " " + id.Name}, // informational; never checked
		URIs:                  []*url.URL{id.url()},
		NotBefore:             now.Add(-skew),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           usages,
		BasicConstraintsValid: true,
	}
}

// IssuedAt returns when a certificate was issued, by the CA's clock.
func IssuedAt(cert *x509.Certificate) time.Time { return cert.NotBefore.Add(skew) }

// CSR returns a certificate request (PKCS #10) for key, in PEM. role and name are informational:
// Sign ignores them.
func CSR(key *ecdsa.PrivateKey, role Role, name string) ([]byte, error) {
	template := &x509.CertificateRequest{Subject: pkix.Name{CommonName: string(role) + " " + name}}
	der, err := x509.CreateCertificateRequest(rand.Reader, template, key)
	if err != nil {
		return nil, fmt.Errorf("certificate request: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: pemCSR, Bytes: der}), nil
}

// Sign issues a certificate as of now (see Issue) for the key in a CSR, whose signature proves
// possession of the key. The rest of the CSR is ignored: the caller supplies the identity.
func (ca *CA) Sign(csr []byte, id Identity, lifetime time.Duration) ([]byte, error) {
	block, rest := pem.Decode(csr)
	if block == nil || block.Type != pemCSR || len(rest) > 0 {
		return nil, fmt.Errorf("certificate request of %v: want one %s block of PEM: %w", id, pemCSR, ErrInvalid)
	}
	request, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("certificate request of %v: %w: %w", id, ErrInvalid, err)
	}
	if err := request.CheckSignature(); err != nil {
		return nil, fmt.Errorf("certificate request of %v: signature: %w: %w", id, ErrInvalid, err)
	}
	return ca.Issue(id, request.PublicKey, lifetime, time.Now())
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// date formats a time for error messages.
func date(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }
