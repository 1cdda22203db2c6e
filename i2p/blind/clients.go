package blind

import (
	"bytes"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p"
)

// Auth is how a private site authorises its visitors. The zero value means that the site is public.
type Auth string

// The kinds of authorisation.
const (
	// AddressOnly admits everybody who knows the address.
	AddressOnly Auth = "address"
	// X25519 admits clients by their public keys.
	X25519 Auth = "x25519"
	// PSK admits clients by pre-shared keys.
	PSK Auth = "psk"
)

// Check returns an error unless a is one of the constants, or empty.
func (a Auth) Check() error {
	if a == "" || a == AddressOnly || a.HasClients() {
		return nil
	}
	return fmt.Errorf("%.20q is not a kind of private site: want x25519 or psk for a key per client, or address for none", string(a))
}

// HasClients reports whether visitors need a key.
func (a Auth) HasClients() bool { return a == X25519 || a == PSK }

// A Key is a client's X25519 key, private or public, or its pre-shared key. It does not print itself.
type Key [keySize]byte

// NewKey returns a random private or pre-shared key.
func NewKey() Key { return Key(random(keySize)) }

// ParseKey reads a key in I2P's base64, as in the routers' settings. The error does not quote it.
func ParseKey(text string) (Key, error) {
	text = strings.TrimPrefix(strings.TrimSpace(text), "ECIES_X25519:") // optional in Java I2P
	raw, err := i2p.Base64.DecodeString(strings.TrimRight(text, "=") + "=")
	if err != nil || len(raw) != keySize {
		return Key{}, errors.New("a client key has 44 characters in I2P's base64")
	}
	return Key(raw), nil
}

// Base64 returns the form that ParseKey reads.
func (k Key) Base64() string { return i2p.Base64.EncodeToString(k[:]) }

// Format keeps the key out of logs and errors.
func (Key) Format(f fmt.State, _ rune) { fmt.Fprint(f, "(client key)") }

// Public returns the public key of an X25519 private key.
func (k Key) Public() Key { return Key(k.x25519().PublicKey().Bytes()) }

func (k Key) x25519() *ecdh.PrivateKey { return must(ecdh.X25519().NewPrivateKey(k[:])) }

func (k Key) sharedSecret(public Key) ([]byte, error) {
	return k.x25519().ECDH(must(ecdh.X25519().NewPublicKey(public[:])))
}

// Listed returns what a site lists for the client that holds the private key.
func (a Auth) Listed(private Key) Key {
	if a == X25519 {
		return private.Public()
	}
	return private
}

// CheckClient returns an error if a site cannot list the key.
func (a Auth) CheckClient(listed Key) error {
	if a != X25519 {
		return nil
	}
	if _, err := NewKey().sharedSecret(listed); err != nil {
		return errors.New("the key is not a usable X25519 public key")
	}
	return nil
}

// The outer plaintext begins with a flag byte. With clients, a table follows: an ephemeral key or a
// salt, the number of rows, and for each client an ID and the encrypted cookie.
const (
	flagsOpen   = 0
	flagsX25519 = 1
	flagsPSK    = 3

	idSize          = 8
	rowSize         = idSize + keySize
	tableHeaderSize = keySize + 2
	// The table is padded to a multiple of rowsPerBlock, so that its size shows few changes.
	rowsPerBlock = 8
)

// MaxClients is the number of clients that fit into MaxSize beside 16 leases. One more row is the
// site's own.
const MaxClients = 63

func paddedRows(rows int) int { return (rows + rowsPerBlock - 1) / rowsPerBlock * rowsPerBlock }

// A rowKey identifies and encrypts one client's row: a stream key, a nonce and the ID.
type rowKey []byte

func pskRowKey(salt []byte, psk Key, input []byte) rowKey {
	return derive(salt, slices.Concat(psk[:], input), "ELS2PSKA", streamKeySize+idSize)
}

func x25519RowKey(ephemeral, shared []byte, client Key, input []byte) rowKey {
	return derive(ephemeral, slices.Concat(shared, client[:], input), "ELS2_XCA", streamKeySize+idSize)
}

func (k rowKey) id() []byte { return k[streamKeySize:] }

func (k rowKey) row(cookie []byte) []byte { return slices.Concat(k.id(), crypt(k, cookie)) }

// encodeTable returns the flags and the table that give each client the cookie.
func encodeTable(auth Auth, clients []Key, cookie, input []byte) ([]byte, error) {
	ephemeral := NewKey()
	flags, salt := byte(flagsPSK), NewKey()
	if auth == X25519 {
		flags, salt = flagsX25519, ephemeral.Public()
	}
	var rows [][]byte
	for _, client := range clients {
		if auth == PSK {
			rows = append(rows, pskRowKey(salt[:], client, input).row(cookie))
			continue
		}
		shared, err := ephemeral.sharedSecret(client)
		if err != nil {
			return nil, fmt.Errorf("client key: %w", err)
		}
		rows = append(rows, x25519RowKey(salt[:], shared, client, input).row(cookie))
	}
	for len(rows) < paddedRows(len(clients)) {
		rows = append(rows, random(rowSize))
	}
	slices.SortFunc(rows, bytes.Compare) // the IDs are new in each entry, so this shuffles the rows
	header := binary.BigEndian.AppendUint16(append([]byte{flags}, salt[:]...), uint16(len(rows)))
	return append(header, slices.Concat(rows...)...), nil
}

// decodeTable returns the cookie that one of the private keys opens, and the data after the table.
// The cookie is empty if the site has no clients.
func decodeTable(b []byte, keys []Key, input []byte) (cookie, rest []byte, err error) {
	if len(b) > 0 && b[0] == flagsOpen {
		return nil, b[1:], nil
	}
	if len(b) < 1+tableHeaderSize {
		return nil, nil, fmt.Errorf("client table: %w", i2p.ErrTruncated)
	}
	flags := b[0]
	salt := b[1 : 1+keySize]
	size := rowSize * int(binary.BigEndian.Uint16(b[1+keySize:]))
	b = b[1+tableHeaderSize:]
	if flags != flagsX25519 && flags != flagsPSK {
		return nil, nil, fmt.Errorf("client table with flags %#x: %w", flags, i2p.ErrUnsupported)
	}
	if len(b) < size {
		return nil, nil, fmt.Errorf("client table: %w", i2p.ErrTruncated)
	}
	for _, private := range keys {
		key := pskRowKey(salt, private, input)
		if flags == flagsX25519 {
			shared, err := private.sharedSecret(Key(salt))
			if err != nil {
				return nil, nil, fmt.Errorf("client table: %w: %w", err, i2p.ErrInvalid)
			}
			key = x25519RowKey(salt, shared, private.Public(), input)
		}
		for row := range slices.Chunk(b[:size], rowSize) {
			if bytes.Equal(row[:idSize], key.id()) {
				return crypt(key, row[idSize:]), b[size:], nil
			}
		}
	}
	return nil, nil, ErrNotAuthorized
}

func random(size int) []byte {
	b := make([]byte, size)
	rand.Read(b)
	return b
}
