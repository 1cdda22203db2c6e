package download

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strconv"
)

// A Checkpoint is all that an heir knows of a download. Its backend sends only the segments that it covers.
type Checkpoint struct {
	Progress
	Request []byte
}

// Progress holds a Checkpoint's fields of fixed size, in the order of their encoding. Offsets count the body's bytes.
type Progress struct {
	PeerKind uint8  // the visitor's software, as package streaming numbers it
	Received uint32 // the visitor's next sequence number

	// The segment FirstSeq begins at FirstOffset. From there on all have SegmentSize bytes, except the body's last.
	FirstSeq    uint32
	FirstOffset int64
	SegmentSize uint16

	Length int64
	// Sum is the hash of the first Covered bytes.
	Covered int64
	Sum     uint64
}

// Cover extends c to all that the service has written.
func (c *Checkpoint) Cover(b *Body) {
	c.Request = b.request
	c.Length = b.Length
	c.Covered = b.Written
	c.Sum = b.digest.Sum64()
}

// Matches reports whether b has exactly the bytes that c covers.
func (c *Checkpoint) Matches(b *Body) bool { return b.digest.Sum64() == c.Sum }

// Offset returns where a segment begins, or Length if it follows the body.
func (c *Checkpoint) Offset(seq uint32) int64 {
	segments := int64(seq) - int64(c.FirstSeq)
	return min(c.FirstOffset+segments*int64(c.SegmentSize), c.Length)
}

// End returns the first sequence number that c does not cover. With the whole body it covers the CLOSE too.
func (c *Checkpoint) End() uint32 {
	size := int64(c.SegmentSize)
	covered := c.Covered - c.FirstOffset
	if c.Covered < c.Length {
		return c.FirstSeq + uint32(covered/size)
	}
	return c.FirstSeq + uint32((covered+size-1)/size) + 1
}

// minFileSize returns the least size of the file. That is more than Length if a range begins within it.
func (c *Checkpoint) minFileSize() int64 {
	first, _, _ := bytes.Cut(bytes.TrimPrefix(field(c.Request, "Range"), []byte("bytes=")), []byte("-"))
	offset, _ := strconv.ParseUint(string(first), 10, 61) // 0 without such a range
	return int64(offset) + c.Length
}

// Bytes returns the encoding of c.
func (c *Checkpoint) Bytes() []byte {
	b, _ := binary.Append(nil, binary.BigEndian, &c.Progress) // cannot fail, since the size is fixed
	return append(b, c.Request...)
}

var errCheckpoint = errors.New("malformed checkpoint of a download")

// ParseCheckpoint decodes a Checkpoint, whose Request aliases b.
func ParseCheckpoint(b []byte) (*Checkpoint, error) {
	c := new(Checkpoint)
	size, err := binary.Decode(b, binary.BigEndian, &c.Progress)
	if err != nil {
		return nil, errCheckpoint
	}
	c.Request = b[size:]

	isOrdered := 0 <= c.FirstOffset && c.FirstOffset < c.Covered && c.Covered <= c.Length
	if !isOrdered || c.SegmentSize == 0 || !isRepeatable(c.Request) {
		return nil, errCheckpoint
	}
	return c, nil
}
