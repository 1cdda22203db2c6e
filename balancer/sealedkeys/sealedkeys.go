// Package sealedkeys encrypts a cluster's secrets under the signing key of its first Destination:
// the CA's key, and the keys of added Destinations. The first Destination's keys are therefore
// necessary and sufficient to open a balancer's directory or a backup.
//
// The keys of an added Destination are never in Raft. Each balancer stores them in
// destinations/B32.sealed. A file is a format byte, a random nonce, and the private key file
// encrypted with AES-256-GCM. The Destination's hash is the associated data.
//
// This package is unsupported: any release may change, move or delete it.
package sealedkeys

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
)

// FirstFile is the name of the file in a balancer's directory that holds the first Destination's
// keys, encrypted with the operator's passphrase or identity.
const FirstFile = "destination.age"

// These purposes separate the uses of the signing key. Stored files depend on them.
const (
	caPurpose     = "onelease: seal of the cluster's CA key, version 1"
	addedPurpose  = "onelease: seal of the keys of added Destinations, version 1"
	backupPurpose = "onelease: seal of the content of a backup, version 1"
)

const (
	dirName = "destinations"
	suffix  = ".sealed"
	format  = 1
)

// ErrDamaged means that Open cannot decrypt a file.
var ErrDamaged = errors.New("the sealed keys are damaged, or belong to another Destination or cluster")

// derive returns HKDF-SHA256 of the private signing key, with the Destination's hash as the salt.
func derive(first *i2p.Keys, purpose string) [32]byte {
	salt := first.Destination.Hash()
	key, err := hkdf.Key(sha256.New, first.Signing, salt[:], purpose, 32)
	if err != nil {
		panic(err) // HKDF fails only for invalid lengths, and the length is constant here
	}
	defer clear(key)
	return [32]byte(key)
}

// CASeal returns the key that seals the CA's key.
func CASeal(first *i2p.Keys) pki.Seal { return derive(first, caPurpose) }

// BackupKey returns the key that encrypts the settings and files in a backup of version 3.
func BackupKey(first *i2p.Keys) [32]byte { return derive(first, backupPurpose) }

func newAEAD(first *i2p.Keys) (cipher.AEAD, error) {
	key := derive(first, addedPurpose)
	defer clear(key[:])
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// Seal encrypts the keys of an added Destination.
func Seal(first, keys *i2p.Keys) ([]byte, error) {
	aead, err := newAEAD(first)
	if err != nil {
		return nil, err
	}
	plain := keys.Bytes()
	hash := keys.Destination.Hash()
	defer clear(plain)
	return aead.Seal([]byte{format}, nil, plain, hash[:]), nil
}

// Open is the inverse of Seal, for the Destination with the given hash.
func Open(first *i2p.Keys, hash i2p.Hash, sealed []byte) (*i2p.Keys, error) {
	aead, err := newAEAD(first)
	if err != nil {
		return nil, err
	}
	if len(sealed) == 0 || sealed[0] != format {
		return nil, ErrDamaged
	}
	plain, err := aead.Open(nil, nil, sealed[1:], hash[:])
	if err != nil {
		return nil, ErrDamaged
	}
	defer clear(plain)
	return i2p.ParseKeys(plain)
}

// A Dir is the directory in which a balancer stores the sealed keys of added Destinations.
type Dir string

// DirOf returns the Dir within a balancer's directory.
func DirOf(balancerDir string) Dir { return Dir(filepath.Join(balancerDir, dirName)) }

func (d Dir) path(hash i2p.Hash) string { return filepath.Join(string(d), hash.Base32()+suffix) }

// Read returns the sealed keys of a Destination.
func (d Dir) Read(hash i2p.Hash) ([]byte, error) { return os.ReadFile(d.path(hash)) }

// Write stores the sealed keys of a Destination atomically.
func (d Dir) Write(hash i2p.Hash, sealed []byte) error {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(d.path(hash), sealed, 0o600)
}

// List returns the Destinations whose keys are stored.
func (d Dir) List() map[i2p.Hash]bool {
	entries, _ := os.ReadDir(string(d)) // the directory is missing until a Destination is added
	hashes := map[i2p.Hash]bool{}
	for _, entry := range entries {
		if name, ok := strings.CutSuffix(entry.Name(), suffix); ok {
			if hash, err := i2p.ParseBase32(name); err == nil {
				hashes[hash] = true
			}
		}
	}
	return hashes
}

// Remove deletes the keys of the given Destinations, if they are stored.
func (d Dir) Remove(hashes []i2p.Hash) error {
	var errs []error
	for _, hash := range hashes {
		errs = append(errs, atomicfile.RemoveIfExists(d.path(hash)))
	}
	return errors.Join(errs...)
}
