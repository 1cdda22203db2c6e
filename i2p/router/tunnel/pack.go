package tunnel

import (
	crand "crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// MaxMessage is the size in bytes, including its 16-byte header, of the largest I2NP message that
// stock routers reassemble from a tunnel.
const MaxMessage = 62_708

// Flags of the delivery instructions before each fragment.
const (
	flagFollowing  = 0x80 // a fragment after the first; its number and flagLast follow
	flagLast       = 0x01
	flagFragmented = 0x08 // a first fragment with more to come
	deliveryShift  = 5

	followingSize = 1 + 4 + 2 // size of a following fragment's instructions
	maxFragments  = 64
	minFragment   = 64 // a smaller first fragment is moved to the next tunnel message
)

// A target is where the end of a tunnel sends a message.
type target struct {
	delivery delivery
	router   i2p.Hash
	tunnel   uint32
}

// A delivery is the kind of a target. Garlic cloves number the same kinds differently.
type delivery byte

const (
	toEnd    delivery = 0 // for the router at the end of the tunnel
	toTunnel delivery = 1
	toRouter delivery = 2
)

// A packer packs I2NP messages into tunnel messages. I2NP messages that are added together share a
// tunnel message, and a long one is fragmented. Fragments of different messages are never
// interleaved, since i2pd would lose the first message. A packer is not safe for concurrent use.
type packer struct {
	// emit receives each finished message, complete except for its tunnel number. The buffer is
	// reused.
	emit    func(b []byte) error
	padding *rand.ChaCha8 // one per tunnel, so that padding cannot link two tunnels
	message [messageSize]byte
	used    int // bytes of payload, which begins at payloadOffset until the message is full
}

const payloadOffset = messageSize - payloadMax

func newPacker(emit func([]byte) error) *packer {
	var seed [32]byte
	crand.Read(seed[:])
	return &packer{emit: emit, padding: rand.NewChaCha8(seed)}
}

// add packs m. Call flush after the last available message.
func (p *packer) add(to target, m i2np.Message) error {
	size := m.Size()
	if size > MaxMessage {
		return fmt.Errorf("message of %d bytes, a tunnel carries at most %d: %w", size, MaxMessage, i2p.ErrInvalid)
	}
	var buf [1 + 4 + i2p.HashSize + 4 + 2]byte
	instructions := append(buf[:0], byte(to.delivery)<<deliveryShift)
	if to.delivery == toTunnel {
		instructions = binary.BigEndian.AppendUint32(instructions, to.tunnel)
	}
	if to.delivery != toEnd {
		instructions = append(instructions, to.router[:]...)
	}
	unfragmentedSize := len(instructions) + 2 + size
	if unfragmentedSize > payloadMax-p.used &&
		(unfragmentedSize <= payloadMax || payloadMax-p.used < len(instructions)+6+minFragment) {
		if err := p.flush(); err != nil {
			return err
		}
	}
	var head [16]byte
	rest := source{m.AppendHeader(head[:0]), m.Body}
	if unfragmentedSize <= payloadMax-p.used {
		p.write(binary.BigEndian.AppendUint16(instructions, uint16(size)))
		p.copy(&rest, size)
		return nil
	}
	instructions[0] |= flagFragmented
	instructions = binary.BigEndian.AppendUint32(instructions, m.ID)
	n := payloadMax - p.used - len(instructions) - 2
	p.write(binary.BigEndian.AppendUint16(instructions, uint16(n)))
	p.copy(&rest, n)
	for i := 1; rest.len() > 0; i++ {
		if err := p.flush(); err != nil {
			return err
		}
		flag := byte(flagFollowing | i<<1)
		n := min(rest.len(), payloadMax-followingSize)
		if n == rest.len() {
			flag |= flagLast
		}
		following := binary.BigEndian.AppendUint32(append(buf[:0], flag), m.ID)
		p.write(binary.BigEndian.AppendUint16(following, uint16(n)))
		p.copy(&rest, n)
	}
	return nil
}

// A source is a header and a body that are read as one.
type source [2][]byte

func (s *source) len() int { return len(s[0]) + len(s[1]) }

func (p *packer) copy(s *source, n int) {
	for i := range s {
		k := min(n, len(s[i]))
		p.write(s[i][:k])
		s[i], n = s[i][k:], n-k
	}
}

func (p *packer) write(b []byte) { p.used += copy(p.message[payloadOffset+p.used:], b) }

// flush finishes and emits the message that is being filled.
func (p *packer) flush() error {
	if p.used == 0 {
		return nil
	}
	b := p.message[:]
	crand.Read(b[ivOffset:dataOffset])
	start := messageSize - p.used
	copy(b[start:], b[payloadOffset:payloadOffset+p.used])
	p.used = 0
	p.pad(b[dataOffset+checksumSize : start-1])
	b[start-1] = 0
	sum := checksum(b, start)
	copy(b[dataOffset:], sum[:])
	return p.emit(b)
}

// pad fills b with random bytes other than 0.
func (p *packer) pad(b []byte) {
	for len(b) > 0 {
		for r := p.padding.Uint64(); r != 0 && len(b) > 0; r >>= 8 {
			if byte(r) != 0 {
				b[0], b = byte(r), b[1:]
			}
		}
	}
}

// checksum returns the checksum of message b's payload, which begins at start, and its IV.
func checksum(b []byte, start int) [checksumSize]byte {
	var text [payloadMax + dataOffset - ivOffset]byte
	n := copy(text[:], b[start:messageSize])
	n += copy(text[n:], b[ivOffset:dataOffset])
	sum := sha256.Sum256(text[:n])
	return [checksumSize]byte(sum[:])
}
