package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"time"
)

// Credentials are a node's certificate and key, and the CAs that it trusts. They are immutable.
// When printed, logged or encoded as JSON, they show only the node's identity.
type Credentials struct {
	identity Identity
	key      hidden[*ecdsa.PrivateKey]
	leaf     *x509.Certificate
	issuer   *x509.Certificate
	cas      []*x509.Certificate
	pool     *x509.CertPool
}

// NewCredentials combines a key, its certificate and the cluster's CA certificates, both in PEM.
// Only the first certificate of certPEM is used. The validity period is not checked: see Check. The
// errors are ErrInvalid, ErrNoIdentity, ErrCluster and ErrUntrusted.
func NewCredentials(key *ecdsa.PrivateKey, certPEM, caPEM []byte) (*Credentials, error) {
	chain, err := decodeCerts(certPEM)
	if err != nil {
		return nil, fmt.Errorf("node's certificate: %w", err)
	}
	cas, err := decodeCerts(caPEM)
	if err != nil {
		return nil, fmt.Errorf("CA's certificate: %w", err)
	}
	c := &Credentials{key: hide(key), leaf: chain[0], cas: cas, pool: x509.NewCertPool()}
	if !key.PublicKey.Equal(c.leaf.PublicKey) {
		return nil, fmt.Errorf("the key does not match the certificate: %w", ErrInvalid)
	}
	c.identity, err = IdentityOf(c.leaf)
	if err != nil {
		return nil, err
	}
	return c, c.initPool()
}

// initPool fills the pool, and determines which CA issued the certificate.
func (c *Credentials) initPool() error {
	for _, ca := range c.cas {
		cluster, err := clusterOf(ca)
		if err != nil {
			return err
		}
		if cluster != c.identity.Cluster {
			return fmt.Errorf("CA certificate %w: %s, but the node belongs to %s", ErrCluster, cluster, c.identity.Cluster)
		}
		if c.leaf.CheckSignatureFrom(ca) == nil {
			c.issuer = ca
		}
		c.pool.AddCert(ca)
	}
	if c.issuer == nil {
		return fmt.Errorf("certificate of %v: %w", c.identity, ErrUntrusted)
	}
	return nil
}

// Identity returns the identity in the node's certificate.
func (c *Credentials) Identity() Identity { return c.identity }

// Expires returns when the certificate or its issuing CA expires, whichever is first.
func (c *Credentials) Expires() time.Time { return earlier(c.leaf.NotAfter, c.issuer.NotAfter) }

// Check returns ErrExpired or ErrNotYetValid if the credentials are not valid at now.
func (c *Credentials) Check(now time.Time) error {
	for _, cert := range []*x509.Certificate{c.leaf, c.issuer} {
		if err := checkTime(cert, now); err != nil {
			return fmt.Errorf("certificate of %v %w", c.identity, err)
		}
	}
	return nil
}

// Key returns the node's private key, for the CSR of its next certificate.
func (c *Credentials) Key() *ecdsa.PrivateKey { return c.key() }

// CAPEM returns the CA certificates that the node trusts.
func (c *Credentials) CAPEM() []byte { return encodeCerts(c.cas...) }

// CAPin returns the pin of the issuing CA, for join tokens that direct nodes to this one.
func (c *Credentials) CAPin() Pin { return pinOf(c.issuer) }

// certificate returns the chain that the node presents. It includes the CA, so that a joining node
// can compare that with its token.
func (c *Credentials) certificate() *tls.Certificate {
	return &tls.Certificate{
		Certificate: [][]byte{c.leaf.Raw, c.issuer.Raw},
		PrivateKey:  c.key(),
		Leaf:        c.leaf,
	}
}

// String returns the node's identity.
func (c Credentials) String() string { return c.identity.String() }

// GoString keeps the key out of %#v.
func (c Credentials) GoString() string { return "pki.Credentials{" + c.String() + "}" }

// MarshalText keeps the key out of JSON and of structured logs.
func (c Credentials) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// Load reads a node's certificate, key and CA files. It returns the errors of NewCredentials,
// ErrPermissions, or a file system error.
func Load(dir string) (*Credentials, error) {
	var public [2][]byte
	for i, name := range []string{nodeCertFile, caCertFile} {
		var err error
		if public[i], err = readSmall(filepath.Join(dir, name)); err != nil {
			return nil, fmt.Errorf("load certificate: %w", err)
		}
	}
	key, err := loadKey(filepath.Join(dir, nodeKeyFile))
	if err != nil {
		return nil, fmt.Errorf("load certificate: %w", err)
	}
	c, err := NewCredentials(key, public[0], public[1])
	if err != nil {
		return nil, Damaged(fmt.Errorf("load certificate: %s, %s and %s in %s: %w", nodeCertFile, nodeKeyFile, caCertFile, dir, err), "")
	}
	return c, nil
}

func loadKey(path string) (*ecdsa.PrivateKey, error) {
	b, err := readSecret(path)
	if err != nil {
		return nil, err
	}
	defer clear(b)
	key, err := decodeKey(b)
	if err != nil {
		return nil, Damaged(fmt.Errorf("%s: %w", path, err), "")
	}
	return key, nil
}

// Save writes the files of a new node to dir, all or none. It does not overwrite different files
// (fs.ErrExist). An identical ca.crt is kept.
func (c *Credentials) Save(dir string) error {
	key, err := encodeKey(c.key())
	if err != nil {
		return fmt.Errorf("save certificate: %w", err)
	}
	defer clear(key)
	err = saveNew(dir, c.caFile(), file{nodeKeyFile, secretMode, key}, c.certFile())
	if err != nil {
		return fmt.Errorf("save certificate: %w", err)
	}
	return nil
}

// Overwrite writes the files of a node that has joined again to dir, replacing its earlier key. If
// it is interrupted, the key may not match the certificate.
func (c *Credentials) Overwrite(dir string) error {
	key, err := encodeKey(c.key())
	if err != nil {
		return fmt.Errorf("save certificate: %w", err)
	}
	defer clear(key)
	for _, f := range []file{c.caFile(), {nodeKeyFile, secretMode, key}, c.certFile()} {
		if err := replaceFile(dir, f); err != nil {
			return fmt.Errorf("save certificate: %w", err)
		}
	}
	return nil
}

// Replace writes renewed credentials to dir. It returns ErrChanged unless the existing files have
// c's identity and key. A renewal keeps the key, so that the key and the certificate match at all
// times. A running node's Reloader picks up the new files.
func (c *Credentials) Replace(dir string) error {
	old, err := Load(dir)
	if err != nil {
		return fmt.Errorf("renew: %w", err)
	}
	if old.identity != c.identity || !old.key().Equal(c.key()) {
		return fmt.Errorf("renew %s of %v with %v or its key: %w; a new node or key belongs in a new directory",
			dir, old.identity, c.identity, ErrChanged)
	}
	for _, f := range []file{c.caFile(), c.certFile()} {
		if err := replaceFile(dir, f); err != nil {
			return fmt.Errorf("renew: %w", err)
		}
	}
	return nil
}

func (c *Credentials) caFile() file { return file{caCertFile, publicMode, c.CAPEM()} }

func (c *Credentials) certFile() file {
	return file{nodeCertFile, publicMode, bytes.Join([][]byte{encodeCerts(c.leaf), encodeCerts(c.issuer)}, nil)}
}
