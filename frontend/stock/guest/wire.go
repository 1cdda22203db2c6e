package guest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/yamux"
)

// ALPN is the protocol's name in TLS. Both sides require it, which detects a backend that was given
// the wrong port of the frontend.
const ALPN = "onelease-guests/1"

// version is the version of the stream's header.
const version = 1

// A kind is the purpose of a stream.
type kind byte

const (
	// kindOpen, from the backend, opens a guest that lasts as long as the stream. After the reply
	// the backend sends only one byte, to stop the guest immediately.
	kindOpen kind = 1 + iota
	// kindSAM, from the backend, carries SAM with the guest's frontend after the reply.
	kindSAM
	// kindControl, from the frontend, connects the guest's frontend to its balancer.
	kindControl
	// kindLookup, from the backend, is followed by a name. The reply contains its Destination
	// (lookup.go).
	kindLookup
	kindEnd
)

// roles is a bit set of the roles of a guest's frontend.
type roles byte

const (
	roleMember roles = 1 << iota
	rolePublisher
	roleRefuge
	roleEnd
)

func (r roles) String() string {
	var names []string
	for i, name := range []string{"member", "publisher", "refuge"} {
		if r&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " and ")
}

// An instance is a random ID for one run of a backend process.
type instance [16]byte

// A header begins each stream.
type header struct {
	kind  kind
	roles roles // 0 unless kind is kindOpen
	// id is the guest's ID, chosen by its backend; 0 only with kindLookup.
	id       uint32
	instance instance
}

// headerSize is a header's length in bytes:
//
//	version 1 | kind 1 | roles 1 | 0 | id 4, big-endian | instance 16
const headerSize = 24

// errHeader means that a stream does not begin with a valid header.
var errHeader = errors.New("invalid guest stream header")

// append appends the header's bytes to b.
func (h header) append(b []byte) []byte {
	b = append(b, version, byte(h.kind), byte(h.roles), 0)
	b = binary.BigEndian.AppendUint32(b, h.id)
	return append(b, h.instance[:]...)
}

// parseHeader parses the output of header.append. Errors match errHeader.
func parseHeader(b []byte) (h header, err error) {
	if len(b) != headerSize {
		return h, fmt.Errorf("%w: %d bytes, want %d", errHeader, len(b), headerSize)
	}
	if b[0] != version {
		return h, fmt.Errorf("%w: version %d, want %d: run the same release at both ends", errHeader, b[0], version)
	}
	h = header{kind: kind(b[1]), roles: roles(b[2]), id: binary.BigEndian.Uint32(b[4:8]), instance: instance(b[8:])}
	switch {
	case h.kind == 0 || h.kind >= kindEnd:
		return header{}, fmt.Errorf("%w: kind %d", errHeader, b[1])
	case b[3] != 0, h.roles >= roleEnd, (h.roles != 0) != (h.kind == kindOpen), (h.id != 0) != (h.kind != kindLookup):
		return header{}, fmt.Errorf("%w: kind %d with roles %d, id %d", errHeader, h.kind, b[2], h.id)
	}
	return h, nil
}

func readHeader(r io.Reader) (header, error) {
	var b [headerSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return header{}, err
	}
	return parseHeader(b[:])
}

// A result is the outcome of a request.
type result byte

const (
	resultOK      result = iota
	resultRefused        // the settings do not allow the request
	resultQuota          // there are too many guests
	resultUnknown        // there is no such guest or name
	resultFailed         // a temporary failure
	resultEnd
)

// maxText is the maximum length of a reply's text, in bytes. A Destination takes 500, plus the
// options of its LeaseSet.
const maxText = 16 << 10

// appendReply appends a reply's bytes to b:
//
//	result 1 | length 2, big-endian | text
//
// With resultOK the text is the result of the request, else an error message in UTF-8.
func appendReply(b []byte, r result, text string) []byte {
	text = text[:min(len(text), maxText)]
	b = append(b, byte(r))
	b = binary.BigEndian.AppendUint16(b, uint16(len(text)))
	return append(b, text...)
}

// errReply means that the peer sent an invalid reply.
var errReply = errors.New("invalid reply from frontend")

// readReply reads a reply. It returns a negative reply as a *Refusal error.
func readReply(r io.Reader) (text []byte, err error) {
	var head [3]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint16(head[1:])
	if result(head[0]) >= resultEnd || n > maxText {
		return nil, fmt.Errorf("%w: result %d, %d bytes", errReply, head[0], n)
	}
	text = make([]byte, n)
	if _, err := io.ReadFull(r, text); err != nil {
		return nil, err
	}
	switch code := result(head[0]); {
	case code == resultOK:
		return text, nil
	case !utf8.Valid(text):
		return nil, fmt.Errorf("%w: text is not UTF-8", errReply)
	default:
		return nil, &Refusal{code, string(text)}
	}
}

// A Refusal is a frontend's reason for refusing a request.
type Refusal struct {
	code result
	text string
}

// Error returns the frontend's message.
func (r *Refusal) Error() string { return r.text }

// Is makes errors.Is work with ErrRefused, ErrQuota and ErrUnknown.
func (r *Refusal) Is(target error) bool {
	switch target {
	case ErrRefused:
		return r.code == resultRefused
	case ErrQuota:
		return r.code == resultQuota
	case ErrUnknown:
		return r.code == resultUnknown
	}
	return false
}

func refuse(code result, format string, args ...any) error {
	return &Refusal{code, fmt.Sprintf(format, args...)}
}

// Errors that callers can test for.
var (
	// ErrConfig means that a configuration is invalid; the message names the field.
	ErrConfig = errors.New("guests configuration")
	// ErrRefused means that the frontend does not accept such guests, or this backend. The
	// frontend's operator can change that.
	ErrRefused = errors.New("guest refused")
	// ErrQuota means that the frontend has too many guests, in total or of this backend.
	ErrQuota = errors.New("too many guests")
	// ErrUnknown means that the frontend does not know the guest, or the name.
	ErrUnknown = errors.New("not known")
)

const (
	// keepAliveInterval is how often each side pings the other, and keepAliveTimeout how long a
	// reply may take. A Destination's frontend and balancer detect a loss within 2 s by their own
	// heartbeats. This check is for the connection itself, which is then reestablished.
	keepAliveInterval = 2 * time.Second
	keepAliveTimeout  = 10 * time.Second
	// handshakeTimeout limits the TLS handshake, a header and a reply.
	handshakeTimeout = 10 * time.Second
	// streamCloseTimeout is how long the peer may take to close its side of a stream.
	streamCloseTimeout = 10 * time.Second
)

// muxConfig returns the yamux settings of both sides. Each stream has a window of 256 KiB, the
// minimum that yamux allows, and a buffer that grows with unread data.
func muxConfig() *yamux.Config {
	c := yamux.DefaultConfig()
	c.KeepAliveInterval = keepAliveInterval
	c.ConnectionWriteTimeout = keepAliveTimeout
	c.StreamOpenTimeout = 3 * keepAliveTimeout
	c.StreamCloseTimeout = streamCloseTimeout
	c.LogOutput = io.Discard // the returned errors are sufficient
	return c
}

// A stream is a net.Conn whose Close unblocks Read, as other connections do.
type stream struct{ *yamux.Stream }

// Close closes both directions.
func (s stream) Close() error {
	err := s.Stream.Close()
	s.Stream.SetReadDeadline(time.Unix(1, 0))
	return err
}

// Read returns os.ErrDeadlineExceeded instead of yamux's timeout error.
func (s stream) Read(b []byte) (int, error) {
	n, err := s.Stream.Read(b)
	if err == yamux.ErrTimeout {
		err = os.ErrDeadlineExceeded
	}
	return n, err
}

var _ net.Conn = stream{}
