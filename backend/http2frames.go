package backend

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// Sizes of RFC 9113, in bytes.
const (
	frameHeaderSize = 9
	safeFrameSize   = 16 << 10 // every peer accepts a payload of this size
	initialHPACK    = 4 << 10  // of the table for header compression
)

const maxStreamID = 1<<31 - 1

// parseFrameHeader parses the first frameHeaderSize bytes of b.
func parseFrameHeader(b []byte) http2.FrameHeader {
	return http2.FrameHeader{
		Length:   binary.BigEndian.Uint32(b) >> 8,
		Type:     http2.FrameType(b[3]),
		Flags:    http2.Flags(b[4]),
		StreamID: binary.BigEndian.Uint32(b[5:]) & maxStreamID,
	}
}

// A headerBlock is the header of a request or a response, or its trailers.
type headerBlock struct {
	stream    uint32
	promised  uint32 // the stream of a PUSH_PROMISE, or 0
	endStream bool
	fields    []hpack.HeaderField
}

// A framePolicy follows the frames of one direction, and rewrites their headers.
type framePolicy interface {
	// filterBlock changes the block's fields, and reports whether it is passed on.
	filterBlock(*headerBlock) (passes bool)
	// noteFrame is called for each frame that is no part of a header block.
	noteFrame(http2.FrameHeader)
}

// frameLimits bound a frameFilter's memory, in bytes.
type frameLimits struct {
	frame, block int
	table        uint32
}

var (
	noFrameLimits = frameLimits{frame: math.MaxInt, block: math.MaxInt32, table: math.MaxUint32}
	// visitorLimits admit what an http2.Server announces by default, and larger tables.
	visitorLimits = frameLimits{frame: 1 << 20, block: 1 << 20, table: 64 << 10}
)

var errFrameLimit = errors.New("HTTP/2 frame or header is too large")

// A frameFilter applies a framePolicy. Headers are compressed against earlier ones, so it decodes and encodes all of them.
type frameFilter struct {
	policy framePolicy
	limits frameLimits

	in      bytes.Buffer // frames that are not complete yet
	out     bytes.Buffer // whole frames and whole header blocks only
	framer  *http2.Framer
	decoder *hpack.Decoder
	encoder *hpack.Encoder
	encoded bytes.Buffer

	block     headerBlock // the current one
	blockSize int
}

func newFrameFilter(policy framePolicy, limits frameLimits) *frameFilter {
	f := &frameFilter{policy: policy, limits: limits}
	f.framer = http2.NewFramer(&f.out, &f.in)
	f.framer.AllowIllegalReads = true // it sees only some of the frames

	f.decoder = hpack.NewDecoder(initialHPACK, f.addField)
	f.decoder.SetAllowedMaxDynamicTableSize(limits.table)
	f.decoder.SetMaxStringLength(limits.block)

	f.encoder = hpack.NewEncoder(&f.encoded)
	f.encoder.SetMaxDynamicTableSizeLimit(0) // the only size that suits every recipient's settings
	return f
}

func (f *frameFilter) addField(field hpack.HeaderField) {
	f.blockSize += int(field.Size())
	if f.blockSize <= f.limits.block {
		f.block.fields = append(f.block.fields, field)
	}
}

// write takes the sender's next bytes, and adds the frames that they complete to f.out.
func (f *frameFilter) write(b []byte) error {
	f.in.Write(b)
	for f.in.Len() >= frameHeaderSize {
		header := parseFrameHeader(f.in.Bytes())
		if int(header.Length) > f.limits.frame {
			return errFrameLimit
		}
		size := frameHeaderSize + int(header.Length)
		if f.in.Len() < size {
			break
		}

		switch header.Type {
		case http2.FrameHeaders, http2.FramePushPromise, http2.FrameContinuation:
			if err := f.readFragment(); err != nil {
				return err
			}
		default:
			f.out.Write(f.in.Next(size))
			f.policy.noteFrame(header)
		}
	}
	return nil
}

// readFragment reads a frame with a part of a header block.
func (f *frameFilter) readFragment() error {
	frame, err := f.framer.ReadFrame()
	if err != nil {
		return err
	}
	switch frame := frame.(type) {
	case *http2.HeadersFrame:
		f.block.promised = 0
		f.block.endStream = frame.StreamEnded()
	case *http2.PushPromiseFrame:
		f.block.promised = frame.PromiseID
		f.block.endStream = false
	}

	fragment := frame.(interface {
		HeaderBlockFragment() []byte
		HeadersEnded() bool
	})
	if _, err := f.decoder.Write(fragment.HeaderBlockFragment()); err != nil {
		return err
	}
	if f.blockSize > f.limits.block {
		return errFrameLimit
	}
	if !fragment.HeadersEnded() {
		return nil
	}
	if err := f.decoder.Close(); err != nil {
		return err
	}
	f.block.stream = frame.Header().StreamID
	return f.passBlock()
}

// passBlock passes on what the policy leaves of the current header block.
func (f *frameFilter) passBlock() error {
	block := f.block
	f.block = headerBlock{}
	f.blockSize = 0
	if !f.policy.filterBlock(&block) {
		return nil
	}

	for _, field := range block.fields {
		if err := f.encoder.WriteField(field); err != nil {
			return err
		}
	}
	return f.writeEncoded(block)
}

// writeEncoded writes the encoded header block as frames.
func (f *frameFilter) writeEncoded(block headerBlock) (err error) {
	const promiseSize = 4
	first := f.encoded.Next(safeFrameSize - promiseSize)
	if block.promised != 0 {
		err = f.framer.WritePushPromise(http2.PushPromiseParam{
			StreamID:      block.stream,
			PromiseID:     block.promised,
			BlockFragment: first,
			EndHeaders:    f.encoded.Len() == 0,
		})
	} else {
		err = f.framer.WriteHeaders(http2.HeadersFrameParam{
			StreamID:      block.stream,
			BlockFragment: first,
			EndStream:     block.endStream,
			EndHeaders:    f.encoded.Len() == 0,
		})
	}

	for err == nil && f.encoded.Len() > 0 {
		next := f.encoded.Next(safeFrameSize)
		err = f.framer.WriteContinuation(block.stream, f.encoded.Len() == 0, next)
	}
	return err
}
