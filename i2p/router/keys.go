package router

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// keys are a router's secrets. Like the port they persist across restarts, since a router with new
// keys has no reputation.
type keys struct {
	router *i2p.RouterKeys
	ntcp2  ntcp2.Keys
	ssu2   ssu2.Keys
	// port is used unless the operator configures one.
	port uint16
	// pool is the secret that fixes the order of peers in the router's own tunnels.
	pool [32]byte
}

// keyFile is the stored form of keys.
type keyFile struct {
	Version    int
	Encryption []byte // X25519
	Signing    []byte // the seed of an Ed25519 key
	Padding    []byte // pads the identity; it is public, but must not change
	NTCP2      []byte // X25519
	IV         []byte
	Pool       []byte
}

const keyFileVersion = 1

// openDir creates the router's directory if necessary, and reads its keys. A router behind an edge
// generates temporary keys instead.
func (c *Config) openDir() (*keys, error) {
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("router: %w", err)
	}
	if c.Edge != "" {
		return newKeyFile().keys()
	}
	return loadKeys(filepath.Join(c.Dir, keysName))
}

// loadKeys reads the keys from a file, or generates them if it does not exist.
func loadKeys(path string) (*keys, error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return createKeys(path)
	}
	var f keyFile
	if err == nil {
		if err = userfile.ParseJSON(b, &f); err != nil {
			err = fmt.Errorf("%w: put back a copy, or delete the file, which gives the router a new identity", err)
		}
	}
	if err == nil && f.Version != keyFileVersion {
		err = fmt.Errorf("file has format version %d, want %d", f.Version, keyFileVersion)
	}
	var k *keys
	if err == nil {
		k, err = f.keys()
	}
	if err != nil {
		return nil, fmt.Errorf("read router keys %s: %w", path, err)
	}
	return k, nil
}

// newKeyFile generates all secrets of a router.
func newKeyFile() keyFile {
	secret := make([]byte, 5*32+16)
	rand.Read(secret)
	take := func(n int) []byte {
		part := secret[:n:n]
		secret = secret[n:]
		return part
	}
	return keyFile{
		Version:    keyFileVersion,
		Encryption: take(32),
		Signing:    take(32),
		Padding:    take(32),
		NTCP2:      take(32),
		IV:         take(16),
		Pool:       take(32),
	}
}

func createKeys(path string) (*keys, error) {
	f := newKeyFile()
	k, err := f.keys()
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(f)
	if err == nil {
		err = atomicfile.New(path, b, 0o600)
	}
	if err == nil {
		err = allowIntroducers(filepath.Dir(path), k.router.Identity.Hash())
	}
	if err != nil {
		return nil, fmt.Errorf("write router keys: %w", err)
	}
	return k, nil
}

func (f keyFile) keys() (*keys, error) {
	if len(f.Signing) != 32 || len(f.Padding) != 32 || len(f.IV) != 16 || len(f.Pool) != 32 {
		return nil, fmt.Errorf("a key has the wrong length: %w", i2p.ErrInvalid)
	}
	encryption, err := ecdh.X25519().NewPrivateKey(f.Encryption)
	if err != nil {
		return nil, err
	}
	static, err := ecdh.X25519().NewPrivateKey(f.NTCP2)
	if err != nil {
		return nil, err
	}
	identity, err := i2p.NewRouterKeys(encryption, [32]byte(f.Signing), [32]byte(f.Padding))
	if err != nil {
		return nil, err
	}
	k := &keys{router: identity, ntcp2: ntcp2.Keys{Static: static, IV: [16]byte(f.IV)}, pool: [32]byte(f.Pool)}

	// The remaining keys and the port are derived, so that the file never changes and earlier
	// versions can still read it.
	const firstPort, lastPort = 9111, 30777 // i2pd's range
	port, _ := noise.HKDF(nil, f.NTCP2, "onelease port")
	k.port = firstPort + uint16(binary.BigEndian.Uint32(port[:])%(lastPort-firstPort))
	secret, intro := noise.HKDF(nil, f.NTCP2, "onelease SSU2 keys")
	k.ssu2.Intro = intro
	k.ssu2.Static, err = ecdh.X25519().NewPrivateKey(secret[:])
	return k, err
}
