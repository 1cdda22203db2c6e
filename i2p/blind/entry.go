package blind

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/crypto/chacha20"

	"github.com/onelease/onelease/i2p"
)

// ErrNotAuthorized means that an entry has a client table, and none of the given keys is in it.
var ErrNotAuthorized = errors.New("the private site needs a client key that it has authorised")

// MaxSize is the size of the largest entry that i2pd accepts. Java I2P's limit is slightly higher.
const MaxSize = 4096

const (
	// The header has the blinded key and its type, the date, the lifetime, flags, and the size of the
	// ciphertext.
	headerSize    = 2 + keySize + 4 + 2 + 2 + 2
	signatureSize = 64
	saltSize      = 32
	streamKeySize = chacha20.KeySize + chacha20.NonceSize

	outerLayer = "ELS2_L1K"
	innerLayer = "ELS2_L2K"
)

// An Entry is an encrypted LeaseSet with a valid signature, as a floodfill sees it.
type Entry struct {
	// Key is its key in the netDB.
	Key                i2p.Hash
	Published, Expires time.Time
	// Bytes is the whole entry, without the netDB's type byte.
	Bytes []byte
}

// Parse reads all of b as an entry, and verifies its signature. The Entry retains b.
func Parse(b []byte) (*Entry, error) {
	if len(b) < headerSize+signatureSize {
		return nil, fmt.Errorf("encrypted LeaseSet of %d bytes: %w", len(b), i2p.ErrTruncated)
	}
	keyType := b[:2]
	key := b[2 : 2+keySize]
	fields := b[2+keySize : headerSize]
	published := time.Unix(int64(binary.BigEndian.Uint32(fields)), 0)
	lifetime := time.Duration(binary.BigEndian.Uint16(fields[4:])) * time.Second
	flags := binary.BigEndian.Uint16(fields[6:])
	size := int(binary.BigEndian.Uint16(fields[8:]))
	switch {
	case !slices.Equal(keyType, blindedKeyType):
		return nil, fmt.Errorf("encrypted LeaseSet with a key that is not RedDSA: %w", i2p.ErrUnsupported)
	case flags&i2p.FlagOffline != 0:
		return nil, fmt.Errorf("encrypted LeaseSet with offline keys: %w", i2p.ErrUnsupported)
	case len(b) != headerSize+size+signatureSize:
		return nil, fmt.Errorf("encrypted LeaseSet of %d bytes with a ciphertext of %d: %w", len(b), size, i2p.ErrInvalid)
	}
	body, signature := b[:headerSize+size], b[headerSize+size:]
	signer := i2p.SigningPublicKey{Type: i2p.SigRedDSAEd25519, Key: key}
	if err := signer.Verify(signedBytes(body), signature); err != nil {
		return nil, fmt.Errorf("encrypted LeaseSet: %w", err)
	}
	return &Entry{
		Key:       storeKey([keySize]byte(key)),
		Published: published,
		Expires:   published.Add(lifetime),
		Bytes:     b,
	}, nil
}

func signedBytes(body []byte) []byte { return append([]byte{i2p.StoreEncryptedLeaseSet}, body...) }

// Open decrypts an entry of the site, with the first of the private client keys that fits. The
// LeaseSet is verified, and belongs to the Destination that a names. Open does not check dates.
func (a Address) Open(e *Entry, keys []Key) (*i2p.LeaseSet2, error) {
	if e.Key != a.StoreKey(e.Published) {
		return nil, fmt.Errorf("encrypted LeaseSet of another site or day: %w", i2p.ErrInvalid)
	}
	input := a.layerInput(e.Published)
	outer, err := decrypt(e.Bytes[headerSize:len(e.Bytes)-signatureSize], input, outerLayer)
	if err != nil {
		return nil, err
	}
	return a.openInner(outer, keys, input)
}

// openInner reads the plaintext of the outer layer.
func (a Address) openInner(outer []byte, keys []Key, input []byte) (*i2p.LeaseSet2, error) {
	cookie, ciphertext, err := decodeTable(outer, keys, input)
	if err != nil {
		return nil, err
	}
	inner, err := decrypt(ciphertext, slices.Concat(cookie, input), innerLayer)
	if err != nil {
		return nil, err
	}
	ls, err := i2p.ParseStored(inner)
	if err == nil {
		err = ls.Verify()
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("inside an encrypted LeaseSet: %w", err)
	case !a.Names(ls.Destination):
		return nil, fmt.Errorf("the encrypted LeaseSet contains another Destination than its address names: %w", i2p.ErrInvalid)
	case ls.OfflineExpired():
		return nil, fmt.Errorf("the encrypted LeaseSet contains an expired offline signature: %w", i2p.ErrInvalid)
	}
	return ls, nil
}

// encrypt returns a new salt, followed by the ciphertext of one layer.
func encrypt(plaintext, secret []byte, layer string) []byte {
	salt := random(saltSize)
	return append(salt, crypt(derive(salt, secret, layer, streamKeySize), plaintext)...)
}

func decrypt(b, secret []byte, layer string) ([]byte, error) {
	if len(b) < saltSize {
		return nil, fmt.Errorf("layer of an encrypted LeaseSet: %w", i2p.ErrTruncated)
	}
	return crypt(derive(b[:saltSize], secret, layer, streamKeySize), b[saltSize:]), nil
}

// crypt applies ChaCha20, from block 1, with the key and the nonce at the start of streamKey.
func crypt(streamKey, in []byte) []byte {
	stream := must(chacha20.NewUnauthenticatedCipher(streamKey[:chacha20.KeySize], streamKey[chacha20.KeySize:streamKeySize]))
	stream.SetCounter(1)
	out := make([]byte, len(in))
	stream.XORKeyStream(out, in)
	return out
}
