package pluginwire

import (
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/onelease/onelease/i2p"
)

// A Role is the purpose of a connection to the data socket.
type Role uint8

// Connection roles. The role determines the meaning of Preface.ID.
const (
	Accepts Role = 1 // an incoming stream; ID is the stream of the Incoming message
	Dials   Role = 2 // an outgoing stream; ID is 0
	Packets Role = 3 // a datagram port; ID is the id of the Open message
	// Terminates reports that the plugin has got SIGTERM. ID is 0.
	Terminates Role = 4
)

// A Token is the secret that each connection begins with.
type Token [32]byte

// Equal reports whether t equals other, in constant time.
func (t Token) Equal(other Token) bool { return subtle.ConstantTimeCompare(t[:], other[:]) == 1 }

// String returns a placeholder, to keep the secret out of logs.
func (t Token) String() string { return "(token)" }

// A Preface is the first message that the plugin sends on each connection.
type Preface struct {
	Token Token
	Role  Role
	ID    uint64
}

const (
	magic       = "OLP1"
	prefaceSize = len(magic) + len(Token{}) + 1 + 8
)

// AppendTo appends the 45 bytes of p to b.
func (p Preface) AppendTo(b []byte) []byte {
	b = append(b, magic...)
	b = append(b, p.Token[:]...)
	b = append(b, byte(p.Role))
	return binary.BigEndian.AppendUint64(b, p.ID)
}

// ParsePreface parses a 45-byte preface. It does not check the Token.
func ParsePreface(b []byte) (Preface, error) {
	if len(b) != prefaceSize {
		return Preface{}, fmt.Errorf("preface of %d bytes, want %d: %w", len(b), prefaceSize, i2p.ErrTruncated)
	}
	if string(b[:len(magic)]) != magic {
		return Preface{}, fmt.Errorf("preface does not begin with %s: %w: %w", magic, ErrProtocol, i2p.ErrInvalid)
	}
	b = b[len(magic):]
	p := Preface{Token: Token(b), Role: Role(b[len(Token{})]), ID: binary.BigEndian.Uint64(b[len(Token{})+1:])}
	needsID := p.Role == Accepts || p.Role == Packets
	if p.Role < Accepts || p.Role > Terminates || needsID != (p.ID != 0) {
		return Preface{}, fmt.Errorf("preface of role %d and id %d: %w: %w", p.Role, p.ID, ErrProtocol, i2p.ErrInvalid)
	}
	return p, nil
}

// ReadPreface reads a preface from r without reading past it. The caller must set a deadline
// beforehand and check the Token.
func ReadPreface(r io.Reader) (Preface, error) {
	var b [prefaceSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return Preface{}, fmt.Errorf("preface: %w", err)
	}
	return ParsePreface(b[:])
}

// Handshake values. They let a program detect that Onelease started it as a plugin, and identify
// the protocol version. The cookie is not a secret.
const (
	CookieKey       = "ONELEASE_PLUGIN"
	Cookie          = "3c1f0c1d5d0e4b0c9c7a"
	ProtocolVersion = 1
)

// OrphanLimitKey is the key of gRPC metadata on the call of Run. Its value is the drain limit that applies if the host
// dies, in milliseconds. Without it, the next host does not wait for the plugin.
const OrphanLimitKey = "onelease-orphan-limit-ms"
