// Package i2np encodes and decodes the messages that I2P routers send each other. It does no I/O.
// The formats are those of the "I2NP" specification.
//
//	m := i2np.New(i2np.TypeDeliveryStatus, i2np.DeliveryStatus{ID: token, At: now}.Body())
//	frame = m.AppendShort(frame) // between neighbours
//	data = m.AppendTo(data)      // in a tunnel
//
// This package is unsupported: any release may change, move or delete it.
package i2np

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Type is the type of a message.
type Type byte

// The messages that current routers send.
const (
	TypeDatabaseStore   Type = 1
	TypeDatabaseLookup  Type = 2
	TypeSearchReply     Type = 3
	TypeDeliveryStatus  Type = 10
	TypeGarlic          Type = 11
	TypeTunnelData      Type = 18
	TypeTunnelGateway   Type = 19
	TypeData            Type = 20
	TypeBuildRequest    Type = 23 // variable, to routers before 0.9.51
	TypeBuildReply      Type = 24
	TypeShortBuild      Type = 25
	TypeShortBuildReply Type = 26
	headerSize               = 16
	shortHeaderSize          = 9
)

// Lifetime is the lifetime of all messages, both our own and forwarded ones. It equals i2pd's
// value, since every neighbour can read a message's expiration.
const Lifetime = 8 * time.Second

// A Message is one I2NP message. Its ID is never 0.
type Message struct {
	Type    Type
	ID      uint32
	Expires time.Time
	Body    []byte
	// Urgent lets the message overtake others in the local send queue. It is not transmitted.
	Urgent bool
}

// New returns a message with a random ID that expires after Lifetime.
func New(t Type, body []byte) Message {
	return Message{Type: t, ID: RandomID(), Expires: time.Now().Add(Lifetime), Body: body}
}

// RandomID returns a random, nonzero ID for a message, token or tunnel.
func RandomID() uint32 {
	var b [4]byte
	for {
		rand.Read(b[:])
		if id := binary.BigEndian.Uint32(b[:]); id != 0 {
			return id
		}
	}
}

// Size returns the number of bytes that AppendTo appends.
func (m Message) Size() int { return headerSize + len(m.Body) }

// AppendTo appends m with the standard header, which is used within tunnels.
func (m Message) AppendTo(b []byte) []byte { return append(m.AppendHeader(b), m.Body...) }

// AppendHeader appends the standard header alone, for a caller that puts the body
// in another place.
func (m Message) AppendHeader(b []byte) []byte {
	b = append(b, byte(m.Type))
	b = binary.BigEndian.AppendUint32(b, m.ID)
	b = binary.BigEndian.AppendUint64(b, uint64(m.Expires.UnixMilli()))
	b = binary.BigEndian.AppendUint16(b, uint16(len(m.Body)))
	sum := sha256.Sum256(m.Body)
	return append(b, sum[0])
}

// Parse parses b as a message with the standard header. Its Body aliases b.
func Parse(b []byte) (Message, error) {
	if len(b) < headerSize {
		return Message{}, fmt.Errorf("I2NP message of %d bytes: %w", len(b), i2p.ErrTruncated)
	}
	m := Message{Type: Type(b[0]), ID: binary.BigEndian.Uint32(b[1:]), Body: b[headerSize:]}
	m.Expires = time.UnixMilli(int64(binary.BigEndian.Uint64(b[5:])))
	if size := int(binary.BigEndian.Uint16(b[13:])); size != len(m.Body) {
		return Message{}, fmt.Errorf("I2NP message with %d bytes of %d: %w", len(m.Body), size, i2p.ErrInvalid)
	}
	if sum := sha256.Sum256(m.Body); sum[0] != b[15] {
		return Message{}, fmt.Errorf("I2NP message with a wrong checksum: %w", i2p.ErrInvalid)
	}
	return m, nil
}

// AppendShort appends m with the short header, which is used in NTCP2 blocks and in garlic cloves.
func (m Message) AppendShort(b []byte) []byte {
	b = append(b, byte(m.Type))
	b = binary.BigEndian.AppendUint32(b, m.ID)
	b = binary.BigEndian.AppendUint32(b, uint32(m.Expires.Unix()))
	return append(b, m.Body...)
}

// ParseShort parses b as a message with the short header. Its Body aliases b.
func ParseShort(b []byte) (Message, error) {
	if len(b) < shortHeaderSize {
		return Message{}, fmt.Errorf("I2NP message of %d bytes: %w", len(b), i2p.ErrTruncated)
	}
	return Message{
		Type:    Type(b[0]),
		ID:      binary.BigEndian.Uint32(b[1:]),
		Expires: time.Unix(int64(binary.BigEndian.Uint32(b[5:])), 0),
		Body:    b[shortHeaderSize:],
	}, nil
}
