package pki

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"time"
)

// Machine is the role of a token that admits whole machines, and is called "node" on the command
// line. No certificate has this role. A machine joins as a balancer under a name of its own choice,
// receives the first Destination's keys, and issues the certificates of its frontends and backends
// itself.
const Machine Role = "node"

// MachineIdentity returns Token.Node for a token that admits machines to a cluster.
func MachineIdentity(cluster string) Identity {
	return Identity{Cluster: cluster, Role: Machine, Name: "any"}
}

// keysInfo separates the encryption of keys from the other uses of a token's secret.
const keysInfo = "onelease: keys for the holder of a join token, version 1"

func keysAEAD(secret [secretSize]byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret[:], nil, keysInfo, 32)
	if err != nil {
		return nil, err
	}
	defer clear(key)
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// SealKeys encrypts a key file for the holder of a Machine token. TLS is not enough: someone with a
// balancer's stolen certificate could relay a join request, and read the reply.
func (ca *CA) SealKeys(keys []byte, invite string, expires time.Time) ([]byte, error) {
	secret, err := ca.tokenSecret(invite, MachineIdentity(ca.cluster), expires)
	if err != nil {
		return nil, err
	}
	aead, err := keysAEAD(secret)
	if err != nil {
		return nil, err
	}
	return aead.Seal(nil, nil, keys, nil), nil
}

// OpenKeys is the inverse of CA.SealKeys. The error is ErrInvalid.
func (t *Token) OpenKeys(sealed []byte) ([]byte, error) {
	aead, err := keysAEAD(t.secret())
	if err != nil {
		return nil, err
	}
	keys, err := aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return nil, fmt.Errorf("the keys were not encrypted for this token: %w", ErrInvalid)
	}
	return keys, nil
}
