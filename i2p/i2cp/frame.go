package i2cp

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/onelease/onelease/i2p"
)

// ProtocolByte is the first byte of a client, before its first frame.
const ProtocolByte = 0x2a

const (
	// MaxFrame is the largest frame with its header. i2pd accepts a body of that size but sends
	// no larger frame; this package uses the smaller limit in both directions.
	MaxFrame = 65535
	// HeaderSize is the size of a frame's header: the body length (4 bytes) and the type (1 byte).
	HeaderSize = 5
	// maxBody is the largest body that a FrameReader accepts.
	maxBody = 65535
)

// NoSession is the session ID of messages without a session ("Session ID").
const NoSession uint16 = 0xffff

// MessageType is the type of a frame ("Message Types").
type MessageType uint8

// The messages that this package knows.
const (
	TypeCreateSession           MessageType = 1
	TypeReconfigureSession      MessageType = 2
	TypeDestroySession          MessageType = 3
	TypeSendMessage             MessageType = 5
	TypeGetBandwidthLimits      MessageType = 8
	TypeSessionStatus           MessageType = 20
	TypeMessageStatus           MessageType = 22
	TypeBandwidthLimits         MessageType = 23
	TypeDisconnect              MessageType = 30
	TypeMessagePayload          MessageType = 31
	TypeGetDate                 MessageType = 32
	TypeSetDate                 MessageType = 33
	TypeSendMessageExpires      MessageType = 36
	TypeRequestVariableLeaseSet MessageType = 37
	TypeHostLookup              MessageType = 38
	TypeHostReply               MessageType = 39
	TypeCreateLeaseSet2         MessageType = 41
)

// beginFrame appends a frame header with a zero length, which endFrame fills in.
func beginFrame(b []byte, t MessageType) []byte {
	return append(b, 0, 0, 0, 0, byte(t))
}

// endFrame completes the frame that begins at b[start]. If err is set or the frame is too large, it
// removes the frame, so that b never contains a partial frame.
func endFrame(b []byte, start int, err error) ([]byte, error) {
	size := len(b) - start
	if err == nil && size > MaxFrame {
		err = fmt.Errorf("frame of %d bytes, want at most %d: %w", size, MaxFrame, ErrTooBig)
	}
	if err != nil {
		return b[:start], fmt.Errorf("encode %v: %w", MessageType(b[start+4]), err)
	}
	binary.BigEndian.PutUint32(b[start:], uint32(size-HeaderSize))
	return b, nil
}

const (
	// minBuffer is the buffer size for a quiet connection. maxBuffer, for a busy one, holds a frame
	// of the maximum size.
	minBuffer = 2 << 10
	maxBuffer = HeaderSize + maxBody
	// maxEmptyReads is how many consecutive reads may return neither data nor an error.
	maxEmptyReads = 100
)

// A FrameReader splits the data of a connection into frames. Its buffer grows with the data
// actually received, not with an announced size, up to the maximum frame size. On a busy connection
// it therefore reads many frames at a time, without allocating.
type FrameReader struct {
	src io.Reader
	// buf[from:to] holds the bytes that were read and not yet discarded.
	buf           []byte
	from, to      int
	filled        bool  // the last read filled buf: there may be more
	lastFrameSize int   // size of the frame that Next returned and has not yet discarded
	err           error // from src; returned once buf is drained
}

// NewFrameReader reads frames from r.
func NewFrameReader(r io.Reader) *FrameReader { return &FrameReader{src: r} }

// ReadProtocolByte reads a client's first byte, for use by servers. It returns ErrProtocol if that
// is not ProtocolByte.
func (f *FrameReader) ReadProtocolByte() error {
	b, err := f.peek(1)
	if err != nil {
		return fmt.Errorf("read the protocol byte: %w", err)
	}
	f.from++
	if b[0] != ProtocolByte {
		return fmt.Errorf("protocol byte %#02x, want %#02x: %w", b[0], ProtocolByte, ErrProtocol)
	}
	return nil
}

// Next returns the next frame's type and body. The body is valid until the
// next call. Errors are final: io.EOF between two frames,
// io.ErrUnexpectedEOF within one, ErrTooBig, or the connection's own.
func (f *FrameReader) Next() (MessageType, []byte, error) {
	f.from += f.lastFrameSize
	f.lastFrameSize = 0
	header, err := f.peek(HeaderSize)
	if err != nil {
		return 0, nil, midFrame(err, len(header))
	}
	size := binary.BigEndian.Uint32(header)
	if size > maxBody {
		return 0, nil, fmt.Errorf("frame with a body of %d bytes: %w", size, ErrTooBig)
	}
	frame, err := f.peek(HeaderSize + int(size))
	if err != nil {
		return 0, nil, midFrame(err, len(frame))
	}
	f.lastFrameSize = len(frame)
	return MessageType(frame[4]), frame[HeaderSize:], nil
}

// peek returns the next n bytes, or the available bytes and an error.
func (f *FrameReader) peek(n int) ([]byte, error) {
	for f.to-f.from < n {
		if f.err == nil {
			f.fill()
			continue
		}
		err := f.err
		f.err = nil // it may be temporary, such as a deadline
		return f.buf[f.from:f.to], err
	}
	return f.buf[f.from : f.from+n], nil
}

// fill reads once, or sets err.
func (f *FrameReader) fill() {
	f.makeRoom()
	for range maxEmptyReads {
		n, err := f.src.Read(f.buf[f.to:])
		f.to += n
		f.filled = f.to == len(f.buf)
		f.err = err
		if n > 0 || err != nil {
			return
		}
	}
	f.err = io.ErrNoProgress
}

// makeRoom moves the unread bytes to the start of buf, and lets buf grow if it was full.
func (f *FrameReader) makeRoom() {
	unread := f.to - f.from
	target := f.buf
	if (f.filled || unread == len(f.buf)) && len(f.buf) < maxBuffer {
		target = make([]byte, min(max(minBuffer, 2*len(f.buf)), maxBuffer))
	}
	copy(target, f.buf[f.from:f.to])
	f.buf = target
	f.from = 0
	f.to = unread
}

// midFrame returns io.ErrUnexpectedEOF for an end of input within a frame.
func midFrame(err error, got int) error {
	if err == io.EOF && got > 0 {
		return io.ErrUnexpectedEOF
	}
	return err
}

// A cursor reads the fields of a body one after another. After the first error it returns
// zeros, so that a parser checks once, at its end. It ignores bytes after the last field, since
// later versions of I2CP add fields there.
type cursor struct {
	rest []byte
	err  error
}

func (c *cursor) take(n int) []byte {
	if c.err == nil && len(c.rest) < n {
		c.err = fmt.Errorf("%d bytes left, want %d: %w", len(c.rest), n, i2p.ErrTruncated)
	}
	if c.err != nil {
		return nil
	}
	taken := c.rest[:n:n]
	c.rest = c.rest[n:]
	return taken
}

func (c *cursor) uint8() uint8 {
	if b := c.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (c *cursor) uint16() uint16 {
	if b := c.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (c *cursor) uint32() uint32 {
	if b := c.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// date reads a Date: milliseconds in 8 bytes, 0 for no date.
func (c *cursor) date() time.Time {
	if b := c.take(8); b != nil {
		return dateFrom(c, binary.BigEndian.Uint64(b))
	}
	return time.Time{}
}

// maxMillis is a date far in the future that does not overflow when converted to nanoseconds.
const maxMillis = 1 << 42

func dateFrom(c *cursor, ms uint64) time.Time {
	switch {
	case ms == 0:
		return time.Time{}
	case ms > maxMillis:
		c.err = fmt.Errorf("date of %d ms: %w", ms, i2p.ErrInvalid)
		return time.Time{}
	}
	return time.UnixMilli(int64(ms))
}

// millis returns the value of a date field: 0 for the zero time.
func millis(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(t.UnixMilli())
}

// sized reads 4 bytes of length and that many bytes.
func (c *cursor) sized() []byte {
	n := c.uint32()
	if n > maxBody {
		n = maxBody + 1 // larger than any body, so that take fails
	}
	return c.take(int(n))
}

// text reads a String: 1 byte of length and that many bytes.
func (c *cursor) text() string { return string(c.take(int(c.uint8()))) }

func (c *cursor) hash() i2p.Hash {
	if b := c.take(i2p.HashSize); b != nil {
		return i2p.Hash(b)
	}
	return i2p.Hash{}
}

func (c *cursor) destination() i2p.Destination {
	if c.err != nil {
		return i2p.Destination{}
	}
	d, n, err := i2p.ParseDestination(c.rest)
	c.err = err
	c.rest = c.rest[n:]
	return d
}

func (c *cursor) mapping() i2p.Mapping {
	if c.err != nil {
		return nil
	}
	m, n, err := i2p.ParseMapping(c.rest)
	c.err = err
	c.rest = c.rest[n:]
	return m
}

// optionalMapping reads a mapping if there is anything left.
func (c *cursor) optionalMapping() i2p.Mapping {
	if len(c.rest) == 0 {
		return nil
	}
	return c.mapping()
}

// done returns the first error, with the type of the message.
func (c *cursor) done(t MessageType) error {
	if c.err == nil {
		return nil
	}
	return fmt.Errorf("parse %v: %w", t, c.err)
}

const maxText = 255

// appendText appends a String; for more than 255 bytes it returns ErrTooBig.
func appendText(b []byte, s string) ([]byte, error) {
	if len(s) > maxText {
		return b, fmt.Errorf("string %.20q... has %d bytes, want at most %d: %w", s, len(s), maxText, ErrTooBig)
	}
	return append(append(b, byte(len(s))), s...), nil
}
