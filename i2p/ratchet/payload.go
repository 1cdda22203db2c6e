package ratchet

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A Delivery specifies where the receiver of a clove forwards it.
type Delivery byte

const (
	// Local cloves are for the receiver of the message.
	Local Delivery = 0
	// ToDestination cloves are for a Destination of the receiver. Application messages use this
	// delivery.
	ToDestination Delivery = 1
	// ToRouter and ToTunnel cloves are forwarded to a router, or into the tunnel Tunnel at a
	// router.
	ToRouter Delivery = 2
	ToTunnel Delivery = 3
)

// Types of I2NP messages that Destinations send in cloves.
const (
	TypeDatabaseStore  = 1
	TypeDeliveryStatus = 10
	TypeData           = 20
)

// cloveLifetime is the lifetime of a clove whose Expires is zero, as in i2pd.
const cloveLifetime = 8 * time.Second

// A Clove is one I2NP message within a garlic message.
type Clove struct {
	Delivery Delivery
	// To is the hash of the Destination or the router. It is unused for Local delivery.
	To i2p.Hash
	// Tunnel is used only for ToTunnel delivery.
	Tunnel uint32
	// Type is the I2NP message type: TypeData for application data.
	Type byte
	// ID is the I2NP message ID. If it is 0, Seal chooses a random one.
	ID uint32
	// Expires has a resolution of one second. If it is zero, Seal uses 8 s from now.
	Expires time.Time
	// Body is the I2NP message body: for TypeData, a 4-byte big-endian length and the data. After
	// Open it refers to the garlic message.
	Body []byte
}

// Types of blocks in a payload.
const (
	blockDateTime    = 0
	blockTermination = 4
	blockNextKey     = 7
	blockAck         = 8
	blockAckRequest  = 9
	blockClove       = 11
	blockPadding     = 254

	blockHeader = 3 // type 1, length 2
	cloveHeader = 9 // type 1, ID 4, expiration 4
)

const (
	// maxGarlic is the size of the largest garlic message that i2pd accepts.
	maxGarlic = 62708 - 20
	// optimalPayload is the payload size at which an Existing Session message exactly fills two
	// tunnel messages. Padding never adds a third.
	optimalPayload = 1912
)

var errPayload = errors.New("malformed payload")

var zeros [16]byte

// appendBlock appends a block's header. The caller appends the data.
func appendBlock(b []byte, kind byte, size int) []byte {
	return append(b, kind, byte(size>>8), byte(size))
}

// nextBlock splits the first block off a payload.
func nextBlock(b []byte) (kind byte, data, rest []byte, err error) {
	if len(b) < blockHeader {
		return 0, nil, nil, fmt.Errorf("%w: truncated block header of %d bytes", errPayload, len(b))
	}
	kind, data = b[0], b[blockHeader:]
	size := int(binary.BigEndian.Uint16(b[1:]))
	if size > len(data) {
		return 0, nil, nil, fmt.Errorf("%w: block of %d bytes, %d are left", errPayload, size, len(data))
	}
	return kind, data[:size:size], data[size:], nil
}

func (c *Clove) size() int {
	n := 1 + cloveHeader + len(c.Body)
	if c.Delivery != Local {
		n += i2p.HashSize
	}
	if c.Delivery == ToTunnel {
		n += 4
	}
	return n
}

func appendClove(b []byte, c *Clove, now time.Time) []byte {
	b = appendBlock(b, blockClove, c.size())
	b = append(b, byte(c.Delivery)<<5)
	if c.Delivery != Local {
		b = append(b, c.To[:]...)
	}
	if c.Delivery == ToTunnel {
		b = binary.BigEndian.AppendUint32(b, c.Tunnel)
	}
	id, expires := c.ID, c.Expires
	if id == 0 {
		id = rand.Uint32()
	}
	if expires.IsZero() {
		expires = now.Add(cloveLifetime)
	}
	b = append(b, c.Type)
	b = binary.BigEndian.AppendUint32(b, id)
	b = binary.BigEndian.AppendUint32(b, uint32(expires.Unix()))
	return append(b, c.Body...)
}

func parseClove(b []byte) (c Clove, err error) {
	if len(b) == 0 {
		return c, fmt.Errorf("%w: empty clove", errPayload)
	}
	c.Delivery = Delivery(b[0] >> 5 & 3)
	head := c.size() // c has no body yet, so this is the header size
	if len(b) < head {
		return c, fmt.Errorf("%w: clove of %d bytes", errPayload, len(b))
	}
	c.Body = b[head:]
	b = b[1:head]
	if c.Delivery != Local {
		b = b[copy(c.To[:], b):]
	}
	if c.Delivery == ToTunnel {
		c.Tunnel = binary.BigEndian.Uint32(b)
		b = b[4:]
	}
	c.Type = b[0]
	c.ID = binary.BigEndian.Uint32(b[1:])
	c.Expires = time.Unix(int64(binary.BigEndian.Uint32(b[5:])), 0)
	return c, nil
}

func appendDateTime(b []byte, now time.Time) []byte {
	return binary.BigEndian.AppendUint32(appendBlock(b, blockDateTime, 4), uint32(now.Unix()))
}

func appendAcks(b []byte, acks []reference) []byte {
	b = appendBlock(b, blockAck, 4*len(acks))
	for _, ack := range acks {
		b = binary.BigEndian.AppendUint32(b, uint32(ack))
	}
	return b
}

// appendPadding appends 1 to 16 bytes of padding to a payload that begins at b[at].
func appendPadding(b []byte, at int) []byte {
	size := 1 + rand.IntN(16)
	if room := optimalPayload - (len(b) - at) - blockHeader; room >= -blockHeader {
		size = min(size, room)
	}
	if size < 1 {
		return b
	}
	b = appendBlock(b, blockPadding, size)
	return append(b, zeros[:size]...)
}
