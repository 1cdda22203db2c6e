package pki

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"fmt"
	"net/url"
	"slices"
	"time"
)

const (
	caYears = 100
	// skew is how far a peer's clock may be behind the CA's.
	skew = 5 * time.Minute
)

// A CA signs the certificates of one cluster. When printed, logged or encoded as JSON, it shows
// only its name. It is safe for concurrent use.
type CA struct {
	cluster string
	cert    *x509.Certificate
	key     hidden[*ecdsa.PrivateKey]
}

// A Pin is the SHA-256 of a CA's public key (its SubjectPublicKeyInfo), as in
// RFC 7469. It is public.
type Pin [sha256.Size]byte

func (p Pin) String() string { return hex.EncodeToString(p[:]) }

func pinOf(cert *x509.Certificate) Pin { return sha256.Sum256(cert.RawSubjectPublicKeyInfo) }

// NewCA creates a CA that is valid for a hundred years. cluster is a new ID from NewCluster, or the ID of
// a cluster whose CA is to be replaced.
func NewCA(cluster string) (*CA, error) {
	if err := validCluster(cluster); err != nil {
		return nil, fmt.Errorf("new CA: %w", err)
	}
	key, err := NewKey()
	if err != nil {
		return nil, fmt.Errorf("new CA: %w", err)
	}
	ca, err := selfSign(cluster, key, time.Now())
	if err != nil {
		return nil, fmt.Errorf("new CA: %w", err)
	}
	return ca, nil
}

// selfSign returns a CA with the given key, whose certificate is issued at now.
func selfSign(cluster string, key *ecdsa.PrivateKey, now time.Time) (*CA, error) {
	template := caTemplate(cluster, now)
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &CA{cluster, cert, hide(key)}, err
}

func caTemplate(cluster string, now time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: "Onelease CA " + cluster},
		URIs:                  []*url.URL{{Scheme: scheme, Host: cluster}},
		NotBefore:             now.Add(-skew),
		NotAfter:              now.AddDate(caYears, 0, 0),
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true, // the CA signs only leaves
	}
}

// clusterOf returns the cluster ID in a CA certificate.
func clusterOf(ca *x509.Certificate) (string, error) {
	if !ca.IsCA || len(ca.URIs) != 1 {
		return "", fmt.Errorf("certificate %.80q is not an Onelease CA: %w", ca.Subject.CommonName, ErrInvalid)
	}
	cluster := ca.URIs[0].Host
	if ca.URIs[0].String() != scheme+"://"+cluster {
		return "", fmt.Errorf("certificate %.80q is not an Onelease CA: %w", ca.Subject.CommonName, ErrInvalid)
	}
	return cluster, validCluster(cluster)
}

// Cluster returns the ID of the CA's cluster.
func (ca *CA) Cluster() string { return ca.cluster }

// CertPEM returns the CA's certificate, which is public.
func (ca *CA) CertPEM() []byte { return encodeCerts(ca.cert) }

// Pin returns the value by which a join token identifies the CA.
func (ca *CA) Pin() Pin { return pinOf(ca.cert) }

// newCA builds a CA from a certificate and an unsealed key.
func newCA(certPEM, keyPEM []byte) (*CA, error) {
	certs, err := decodeCerts(certPEM)
	if err != nil {
		return nil, fmt.Errorf("certificate: %w", err)
	}
	key, err := decodeKey(keyPEM)
	if err != nil {
		return nil, fmt.Errorf("key: %w", err)
	}
	i := slices.IndexFunc(certs, func(c *x509.Certificate) bool { return key.PublicKey.Equal(c.PublicKey) })
	if i < 0 { // there are several while a CA is replaced
		return nil, fmt.Errorf("the key does not match the certificate: %w", ErrInvalid)
	}
	cluster, err := clusterOf(certs[i])
	if err != nil {
		return nil, err
	}
	return &CA{cluster, certs[i], hide(key)}, nil
}

// String names the CA without its key.
func (ca CA) String() string { return "CA of cluster " + ca.cluster }

// GoString keeps the key out of %#v.
func (ca CA) GoString() string { return "pki.CA{" + ca.cluster + "}" }

// MarshalText keeps the key out of JSON and of structured logs.
func (ca CA) MarshalText() ([]byte, error) { return []byte(ca.String()), nil }
