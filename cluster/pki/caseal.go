package pki

import (
	"bytes"
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
)

const (
	// pemSealed is the type of the PEM block with a CA's sealed key.
	pemSealed = "ONELEASE SEALED CA KEY"
	// SealSize is the size of a Seal, in bytes.
	SealSize = 32
	nonceLen = 12

	// formatHeader is the PEM header that gives the block's format. A block without it has format 1.
	formatHeader = "Format"
	sealedFormat = "1"
)

// ErrSealed means that the given seal does not open the CA's key.
var ErrSealed = errors.New("the seal does not open the CA's key")

// A Seal is the AES-256 key that opens a CA's sealed key: 32 uniformly random, secret bytes.
type Seal [SealSize]byte

// Format keeps the seal out of formatted output, for every verb.
func (Seal) Format(s fmt.State, _ rune) { fmt.Fprint(s, "(a seal)") }

// MarshalText keeps the seal out of JSON and of structured logs.
func (Seal) MarshalText() ([]byte, error) { return []byte("(a seal)"), nil }

func (s Seal) aead() (cipher.AEAD, error) {
	block, err := aes.NewCipher(s[:])
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// sealed returns the sealed key as a PEM block: a random 12-byte nonce, then the key in PKCS #8,
// encrypted with AES-256-GCM. The CA's certificate is the associated data.
func (ca *CA) sealed(s Seal) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(ca.key())
	if err != nil {
		return nil, fmt.Errorf("seal the CA's key: %w", err)
	}
	defer clear(der)
	aead, err := s.aead()
	if err != nil {
		return nil, fmt.Errorf("seal the CA's key: %w", err)
	}
	nonce := make([]byte, nonceLen)
	rand.Read(nonce)
	return pem.EncodeToMemory(&pem.Block{
		Type:    pemSealed,
		Headers: map[string]string{formatHeader: sealedFormat},
		Bytes:   aead.Seal(nonce, nonce, der, ca.cert.Raw),
	}), nil
}

// sealedBlock returns the content of a sealed key's PEM block. It checks the format without the
// seal.
func sealedBlock(b []byte) ([]byte, error) {
	block, rest := pem.Decode(bytes.TrimSpace(b))
	if block == nil || block.Type != pemSealed || len(rest) > 0 || len(block.Bytes) <= nonceLen {
		return nil, fmt.Errorf("want one %s block of PEM: %w", pemSealed, ErrInvalid)
	}
	if format := cmp.Or(block.Headers[formatHeader], sealedFormat); format != sealedFormat {
		return nil, fmt.Errorf("sealed key has format %.20q, but this program reads %s: use the version that wrote it, or a later one: %w", format, sealedFormat, ErrInvalid)
	}
	return block.Bytes, nil
}

// openSealed opens a sealed key with the certificate in certPEM that it was sealed with. There are
// several certificates while a CA is being replaced.
func openSealed(certPEM, sealed []byte, s Seal) (*CA, error) {
	certs, err := decodeCerts(certPEM)
	if err != nil {
		return nil, fmt.Errorf("certificate: %w", err)
	}
	b, err := sealedBlock(sealed)
	if err != nil {
		return nil, fmt.Errorf("key: %w", err)
	}
	aead, err := s.aead()
	if err != nil {
		return nil, err
	}
	for _, cert := range certs {
		der, err := aead.Open(nil, b[:nonceLen], b[nonceLen:], cert.Raw)
		if err == nil {
			return parseCA(cert, der)
		}
	}
	return nil, fmt.Errorf("%w, or the key is damaged or does not match the certificate: %w", ErrSealed, ErrInvalid)
}

// parseCA builds a CA from a certificate and a PKCS #8 key. It does not return the parser's errors,
// which may quote the key.
func parseCA(cert *x509.Certificate, der []byte) (*CA, error) {
	defer clear(der)
	key, err := x509.ParsePKCS8PrivateKey(der)
	private, ok := key.(*ecdsa.PrivateKey)
	if err != nil || !ok || !private.PublicKey.Equal(cert.PublicKey) {
		return nil, fmt.Errorf("the sealed key does not match the certificate: %w", ErrInvalid)
	}
	cluster, err := clusterOf(cert)
	if err != nil {
		return nil, err
	}
	return &CA{cluster, cert, hide(private)}, nil
}

// MarshalSealed returns the certificate and the sealed private key, in PEM. Another balancer can
// act as the CA with them once it has the seal; without it they are useless.
func (ca *CA) MarshalSealed(s Seal) ([]byte, error) {
	key, err := ca.sealed(s)
	return append(ca.CertPEM(), key...), err
}

// cutCerts splits the result of MarshalSealed.
func cutCerts(b []byte) (cert, key []byte, ok bool) {
	end := []byte("-----END " + pemCert + "-----\n")
	cert, key, ok = bytes.Cut(b, end)
	return append(bytes.Clone(cert), end...), key, ok
}

var _ fmt.Formatter = Seal{}
