package pluginwire

import (
	"encoding/binary"
	"fmt"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lru"
)

// addrFixedSize is the size of an address without its Destination: port, hash, length.
const addrFixedSize = addrKeySize + 2

// addrKeySize is the size of the port and hash, which identify an address.
const addrKeySize = 2 + i2p.HashSize

// AppendAddr appends the encoding of a to b. A nil a is encoded as the zero address.
func AppendAddr(b []byte, a *i2p.Addr) []byte {
	if a == nil {
		a = &i2p.Addr{}
	}
	hash := a.Hash
	if hash == (i2p.Hash{}) && !a.Destination.IsZero() {
		hash = a.Destination.Hash()
	}
	b = binary.BigEndian.AppendUint16(b, a.Port)
	b = append(b, hash[:]...)
	b = binary.BigEndian.AppendUint16(b, uint16(a.Destination.Size()))
	return a.Destination.AppendTo(b)
}

// addrSize returns the size of the encoded address at the start of b.
func addrSize(b []byte) (int, error) {
	if len(b) < addrFixedSize {
		return 0, fmt.Errorf("address of %d bytes: %w", len(b), i2p.ErrTruncated)
	}
	size := addrFixedSize + int(binary.BigEndian.Uint16(b[addrKeySize:]))
	if len(b) < size {
		return 0, fmt.Errorf("address of %d bytes, want %d: %w", len(b), size, i2p.ErrTruncated)
	}
	return size, nil
}

// ParseAddr parses the address at the start of b and returns it with its encoded size. If the
// address has a Destination and a non-zero hash, they must match.
func ParseAddr(b []byte) (*i2p.Addr, int, error) {
	size, err := addrSize(b)
	if err != nil {
		return nil, 0, err
	}
	a := &i2p.Addr{Port: binary.BigEndian.Uint16(b), Hash: i2p.Hash(b[2:addrKeySize])}
	if size == addrFixedSize {
		return a, size, nil
	}
	dest, n, err := i2p.ParseDestination(b[addrFixedSize:size])
	if err == nil && a.Hash == (i2p.Hash{}) {
		a.Hash = dest.Hash()
	}
	if err == nil && (n != size-addrFixedSize || dest.Hash() != a.Hash) {
		err = fmt.Errorf("address hash or length does not match its Destination: %w", i2p.ErrInvalid)
	}
	if err != nil {
		return nil, 0, err
	}
	a.Destination = dest
	return a, size, nil
}

// An addrCache holds recently parsed addresses, so that packets from one peer share an Addr. The
// zero value is an empty cache. It is not safe for concurrent use.
type addrCache struct {
	recent lru.Cache[[addrKeySize]byte, cachedAddr]
}

type cachedAddr struct {
	encoded string
	addr    *i2p.Addr
}

// parse is like ParseAddr, but may return a cached Addr.
func (c *addrCache) parse(b []byte) (*i2p.Addr, int, error) {
	size, err := addrSize(b)
	if err != nil {
		return nil, 0, err
	}
	key := [addrKeySize]byte(b)
	if found, ok := c.recent.Get(key); ok && found.encoded == string(b[:size]) {
		return found.addr, size, nil
	}
	addr, _, err := ParseAddr(b[:size])
	if err != nil {
		return nil, 0, err
	}
	c.recent.Put(key, cachedAddr{string(b[:size]), addr})
	return addr, size, nil
}
