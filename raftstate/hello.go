package raftstate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/onelease/onelease/raftstate/ledger"
)

// Every connection between nodes begins with a handshake: the dialing node sends a hello, and the
// other replies with its own. A hello consists of a header and a body:
//
//	header: 13 bytes "onelease-raft", 1 byte protocol version, 2 bytes body length
//	body:   node ID, cluster and refusal, each as 1 byte length and text
//	        4 bytes: highest version of commands and snapshots that the node can read
//	        1 byte: 1 if the node has state, otherwise 0
//	        4 bytes, absent until the node has a Store: the node's heartbeat timeout in milliseconds
//	        8 bytes, absent likewise: a random number that identifies the running node
//	        2 bytes length and text, absent likewise: the address at which the node is reached
//	        1 byte, absent if it is 0: the sum of flagBadDisk and flagHearsCandidate, as far as they apply
//
// Integers are big-endian. The header is the same in every protocol version, so that a node can
// report a version that it does not support. Trailing data in the body is ignored, so that later
// versions can add fields.
const (
	helloMagic       = "onelease-raft"
	helloProtocol    = 1
	helloHeaderSize  = len(helloMagic) + 3
	maxHelloBody     = 1024
	maxRefusalLength = 255

	flagBadDisk        = 1
	flagHearsCandidate = 2
)

// errHello means that the other end did not send a hello.
var errHello = errors.New("not a node of an onelease cluster")

// A hello is the first message of a node on a connection.
type hello struct {
	ID      string
	Cluster string
	// Refusal is the reason why the node refuses the connection, or empty if it accepts.
	Refusal string
	// MaxVersion is the highest format version that the node can read.
	MaxVersion uint32
	// HasState reports whether the node is, or was, a member of any cluster.
	HasState bool
	// Heartbeat is that of the node's Preset, or 0 if it does not report it.
	Heartbeat time.Duration
	// Instance distinguishes running nodes that have the same ID, and Addr is the node's own address.
	// Both are sent only with a Heartbeat.
	Instance uint64
	Addr     string
	// BadDisk means that the node cannot write, or that its disk may be about to hang. It too needs a Heartbeat.
	BadDisk bool
	// HearsCandidate means that a voter has recently asked the node for its vote. It too needs a Heartbeat.
	HearsCandidate bool
}

func (h hello) flags() (flags byte) {
	if h.BadDisk {
		flags |= flagBadDisk
	}
	if h.HearsCandidate {
		flags |= flagHearsCandidate
	}
	return flags
}

// encode returns the wire encoding of h. It truncates a refusal that is too long.
func (h hello) encode() []byte {
	var body []byte
	for _, text := range []string{h.ID, h.Cluster, truncate(h.Refusal, maxRefusalLength)} {
		body = append(body, byte(len(text)))
		body = append(body, text...)
	}
	body = append(binary.BigEndian.AppendUint32(body, h.MaxVersion), 0)
	if h.HasState {
		body[len(body)-1] = 1
	}
	if h.Heartbeat != 0 {
		body = binary.BigEndian.AppendUint32(body, uint32(h.Heartbeat.Milliseconds()))
		body = binary.BigEndian.AppendUint64(body, h.Instance)
		body = append(binary.BigEndian.AppendUint16(body, uint16(len(h.Addr))), h.Addr...)
		if flags := h.flags(); flags != 0 {
			body = append(body, flags)
		}
	}
	head := append([]byte(helloMagic), helloProtocol)
	return append(binary.BigEndian.AppendUint16(head, uint16(len(body))), body...)
}

func truncate(s string, limit int) string {
	if len(s) > limit {
		s = s[:limit]
	}
	return strings.ToValidUTF8(s, "?")
}

// readHello reads exactly one hello. It returns the reader's error, errHello, or ErrVersion if the
// peer uses a later protocol version.
func readHello(r io.Reader) (hello, error) {
	header := make([]byte, helloHeaderSize)
	if _, err := io.ReadFull(r, header); err != nil {
		return hello{}, err
	}
	if !bytes.HasPrefix(header, []byte(helloMagic)) {
		return hello{}, fmt.Errorf("unexpected greeting %.13q: %w", header, errHello)
	}
	size := int(binary.BigEndian.Uint16(header[helloHeaderSize-2:]))
	if size > maxHelloBody {
		return hello{}, fmt.Errorf("hello of %d bytes, want up to %d: %w", size, maxHelloBody, errHello)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return hello{}, err
	}
	if v := header[len(helloMagic)]; v != helloProtocol {
		return hello{}, fmt.Errorf("peer uses protocol version %d, this node uses %d; run the same release on both: %w", v, helloProtocol, ledger.ErrVersion)
	}
	return parseHello(body)
}

func parseHello(body []byte) (hello, error) {
	var h hello
	for _, field := range []*string{&h.ID, &h.Cluster, &h.Refusal} {
		if len(body) < 1 || len(body) < 1+int(body[0]) {
			return hello{}, fmt.Errorf("truncated hello: %w", errHello)
		}
		n := 1 + int(body[0])
		*field, body = string(body[1:n]), body[n:]
	}

	if len(body) < 5 {
		return hello{}, fmt.Errorf("truncated hello: %w", errHello)
	}

	h.MaxVersion = binary.BigEndian.Uint32(body)
	h.HasState = body[4] == 1
	h.parseExtension(body[5:])
	return h, h.validate()
}

// parseExtension reads the optional fields, if b has them.
func (h *hello) parseExtension(b []byte) {
	const fixedSize = 4 + 8 + 2
	if len(b) < fixedSize {
		return
	}

	heartbeatMS := binary.BigEndian.Uint32(b)
	addr := b[fixedSize:]
	addrLength := int(binary.BigEndian.Uint16(b[12:]))
	if heartbeatMS == 0 || addrLength > min(len(addr), maxAddrLength) {
		return
	}

	h.Heartbeat = time.Duration(heartbeatMS) * time.Millisecond
	h.Instance = binary.BigEndian.Uint64(b[4:])
	h.Addr = string(addr[:addrLength])
	if len(addr) > addrLength {
		flags := addr[addrLength]
		h.BadDisk = flags&flagBadDisk != 0
		h.HearsCandidate = flags&flagHearsCandidate != 0
	}
}

// validate checks the fields of h. The names must be valid as defined by ledger.ValidName, since
// they are logged and compared.
func (h hello) validate() error {
	if err := ledger.ValidName("node", h.ID); err != nil {
		return fmt.Errorf("%w: %w", err, errHello)
	}
	if err := validCluster(h.Cluster); err != nil {
		return fmt.Errorf("%w: %w", err, errHello)
	}
	if h.MaxVersion == 0 || !utf8.ValidString(h.Refusal) {
		return fmt.Errorf("malformed hello with version %d: %w", h.MaxVersion, errHello)
	}
	return nil
}

// validCluster checks the ID of a cluster, which may be empty.
func validCluster(id string) error {
	if id == "" {
		return nil
	}
	return ledger.ValidName("cluster", id)
}
