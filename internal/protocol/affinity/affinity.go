package affinity

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"regexp"
	"sync"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming"
)

// protocolStreaming is the I2CP protocol number of streams.
const protocolStreaming = 6

// A Kind says which part of a packet names its backend.
type Kind uint8

const (
	// None: the packet is malformed.
	None Kind = iota
	// ByStreamID: the ID was made by a backend and has its tag. The packet belongs to a stream,
	// or answers a ping.
	ByStreamID
	// NewStream: the packet asks for a stream. The ID is the peer's, the same in each retry.
	NewStream
	// EarlyData: the packet belongs to a stream that began with the ID, the peer's, and was
	// sent before the peer knew the backend's ID.
	EarlyData
	// BySender: the packet goes by its Key.
	BySender
)

// An Affinity is what a packet says about its backend.
type Affinity struct {
	Kind
	ID uint32
	// sender is the sender's Destination or its hash, nil if the ports stand for it.
	sender []byte
	ports  uint32
}

// Of reads a packet. The Affinity refers to data.
func Of(protocol uint8, fromPort, toPort uint16, data []byte) Affinity {
	ports := uint32(fromPort)<<16 | uint32(toPort)
	switch protocol {
	case protocolStreaming:
		return ofStreaming(data)
	case datagram.Protocol1, datagram.Protocol2:
		return bySender(destination(data))
	case datagram.Protocol3:
		if len(data) < i2p.HashSize {
			return Affinity{}
		}
		return bySender(data[:i2p.HashSize])
	}
	return Affinity{Kind: BySender, ports: ports} // a raw packet names no sender
}

func bySender(from []byte) Affinity {
	if from == nil {
		return Affinity{}
	}
	return Affinity{Kind: BySender, sender: from}
}

// ofStreaming looks at the flags first: a ping's ID is its sender's.
func ofStreaming(data []byte) Affinity {
	const header = 22 // without NACKs
	if len(data) < header || len(data) < header+4*int(data[16]) {
		return Affinity{}
	}
	id, echo := binary.BigEndian.Uint32(data), IsEcho(data)
	switch {
	case id != 0 && !echo:
		return Affinity{Kind: ByStreamID, ID: id}
	case id == 0 && echo: // a pong returns the ID of our ping
		return Affinity{Kind: ByStreamID, ID: binary.BigEndian.Uint32(data[4:])}
	}
	var p streaming.Packet
	if p.Parse(data) != nil {
		return Affinity{}
	}
	switch from := destination(p.From); {
	case echo:
		return bySender(from)
	case p.Flags&streaming.FlagSync == 0:
		return Affinity{Kind: EarlyData, ID: p.ReceiveID}
	case from == nil:
		return Affinity{}
	default:
		return Affinity{Kind: NewStream, ID: p.ReceiveID, sender: from}
	}
}

// IsEcho reports whether a packet of the streaming protocol is a ping or a pong.
func IsEcho(data []byte) bool {
	if len(data) < 17 {
		return false
	}
	at := 18 + 4*int(data[16])
	return len(data) >= at+2 && streaming.Flags(binary.BigEndian.Uint16(data[at:]))&streaming.FlagEcho != 0
}

// destination returns the encoded Destination at the start of b, nil if there is none: 384
// bytes of keys, and a certificate: type 1 | length 2 | data.
func destination(b []byte) []byte {
	const keys = 256 + 128
	if len(b) < keys+3 {
		return nil
	}
	if size := keys + 3 + int(binary.BigEndian.Uint16(b[keys+1:])); size <= len(b) {
		return b[:size]
	}
	return nil
}

// Hash returns the sender's hash, zero for a packet that does not name its sender.
func (c *Affinity) Hash() i2p.Hash {
	switch {
	case c.sender == nil:
		return i2p.Hash{}
	case len(c.sender) == i2p.HashSize:
		return i2p.Hash(c.sender)
	}
	return sha256.Sum256(c.sender)
}

// Key returns the same number for all packets of one sender, whatever frontend they come by.
// Packets without a sender have it by their pair of ports.
func (c *Affinity) Key() uint64 {
	if c.sender == nil {
		return uint64(c.ports)
	}
	return SenderKey(c.Hash())
}

// SenderKey returns the Key of a sender's packets.
func SenderKey(hash i2p.Hash) uint64 { return binary.BigEndian.Uint64(hash[:]) }

// KeySize is the size of the key of stream IDs in bytes.
const KeySize = 32

// rounds is the length of the Feistel network. Four rounds make a pseudorandom permutation for
// less than the 256 IDs after which halves begin to repeat; a peer may see more.
const rounds = 6

var namePattern = regexp.MustCompile(`^[a-z0-9._-]{1,64}$`)

// ValidName reports whether a backend can have that name.
func ValidName(name string) bool { return namePattern.MatchString(name) }

// Tag returns the tag of a backend's name: the first 16 bits of its SHA-256.
func Tag(name string) uint16 {
	sum := sha256.Sum256([]byte(name))
	return binary.BigEndian.Uint16(sum[:])
}

// IDs makes and reads stream IDs that carry a tag: (tag, 16 random bits) through a keyed
// permutation of 32 bits, a Feistel network. Its round functions are tables of random numbers,
// since a packet must not cost a cipher: the keystream of AES-256-CTR from counter 0 on, as
// big-endian numbers of 16 bits, 65,536 for each round. The tables take 768 KiB, from the first
// use on, so that a Destination without named backends has none. Many goroutines may use IDs.
type IDs struct {
	key    [KeySize]byte
	once   sync.Once
	tables *[rounds][1 << 16]uint16
}

// NewIDs fails only if key does not have KeySize bytes.
func NewIDs(key []byte) (*IDs, error) {
	if len(key) != KeySize {
		return nil, fmt.Errorf("key of stream IDs has %d bytes, want %d", len(key), KeySize)
	}
	return &IDs{key: [KeySize]byte(key)}, nil
}

// roundTables returns the tables, which the first call makes.
func (x *IDs) roundTables() *[rounds][1 << 16]uint16 {
	x.once.Do(x.fill)
	return x.tables
}

func (x *IDs) fill() {
	block, err := aes.NewCipher(x.key[:])
	if err != nil {
		panic(err) // a key has the right size
	}
	x.tables = new([rounds][1 << 16]uint16)
	stream := cipher.NewCTR(block, make([]byte, aes.BlockSize))
	keystream := make([]byte, 2<<16)
	for i := range x.tables {
		clear(keystream)
		stream.XORKeyStream(keystream, keystream)
		for k := range x.tables[i] {
			x.tables[i][k] = binary.BigEndian.Uint16(keystream[2*k:])
		}
	}
}

// Key returns the key that NewIDs was given.
func (x *IDs) Key() []byte { return x.key[:] }

// Join returns the ID of a tag and random bits.
func (x *IDs) Join(tag, random uint16) uint32 {
	left, right, tables := tag, random, x.roundTables()
	for i := range tables {
		left, right = right, left^tables[i][right]
	}
	return uint32(left)<<16 | uint32(right)
}

// Tag returns the tag in an ID. An ID that was made without the key has a random one.
func (x *IDs) Tag(id uint32) uint16 {
	left, right, tables := uint16(id>>16), uint16(id), x.roundTables()
	for i := range tables {
		left, right = right^tables[rounds-1-i][left], left
	}
	return left
}

// MaxWeight is the largest weight of a backend.
const MaxWeight = 1<<16 - 1

// Score ranks a backend for a key: the attached backend with the highest score gets the packet
// (weighted rendezvous hashing). Each backend gets keys in proportion to its weight, which is
// at least 1. When a backend comes or goes, or changes its weight, no key moves between two
// others.
func Score(key uint64, tag uint16, weight int) float64 {
	x := mix(key ^ mix(uint64(tag)+1))
	uniform := (float64(x>>11) + 0.5) / (1 << 53) // between 0 and 1, both excluded
	return float64(weight) / -math.Log(uniform)
}

// mix does the finishing steps of splitmix64.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
