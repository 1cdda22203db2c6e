package backend

import (
	"bytes"
	"encoding/binary"
	"math"
	"net/http"
	"slices"
	"strconv"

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

// A frameScanner finds the frame headers in what a visitor sends.
type frameScanner struct {
	skip    int    // bytes before the next header
	partial []byte // the beginning of that header
}

// scan passes the headers that b completes to found.
func (s *frameScanner) scan(b []byte, found func(http2.FrameHeader)) {
	for len(b) > s.skip {
		b = b[s.skip:]
		s.skip = 0

		n := min(len(b), frameHeaderSize-len(s.partial))
		s.partial = append(s.partial, b[:n]...)
		b = b[n:]
		if len(s.partial) == frameHeaderSize {
			header := parseFrameHeader(s.partial)
			s.partial = s.partial[:0]
			s.skip = int(header.Length)
			found(header)
		}
	}
	s.skip -= len(b)
}

// A responseObserver follows a server's responses by their streams.
type responseObserver interface {
	promised(stream uint32)
	responded(stream uint32, status int)
	ended(stream uint32)
}

// A frameFilter removes the Date header and informational responses from a server's frames. Headers are compressed
// against earlier ones, so it decodes and encodes all of them.
type frameFilter struct {
	observer responseObserver

	in      bytes.Buffer // frames that are not complete yet
	out     bytes.Buffer // whole frames and whole header blocks only
	framer  *http2.Framer
	decoder *hpack.Decoder
	encoder *hpack.Encoder
	encoded bytes.Buffer

	// The current header block.
	fields    []hpack.HeaderField
	promised  uint32 // the stream of a PUSH_PROMISE, or 0
	endStream bool
}

func newFrameFilter(observer responseObserver) *frameFilter {
	f := &frameFilter{observer: observer}
	f.framer = http2.NewFramer(&f.out, &f.in)
	f.framer.AllowIllegalReads = true // it sees only some of the frames

	f.decoder = hpack.NewDecoder(initialHPACK, func(field hpack.HeaderField) { f.fields = append(f.fields, field) })
	f.decoder.SetAllowedMaxDynamicTableSize(math.MaxUint32)

	f.encoder = hpack.NewEncoder(&f.encoded)
	f.encoder.SetMaxDynamicTableSizeLimit(0) // the only size that suits every visitor's settings
	return f
}

// write takes the server's next bytes, and adds the frames that they complete to f.out.
func (f *frameFilter) write(b []byte) error {
	f.in.Write(b)
	for f.in.Len() >= frameHeaderSize {
		header := parseFrameHeader(f.in.Bytes())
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
			isLastData := header.Type == http2.FrameData && header.Flags.Has(http2.FlagDataEndStream)
			if isLastData || header.Type == http2.FrameRSTStream {
				f.observer.ended(header.StreamID)
			}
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
		f.promised = 0
		f.endStream = frame.StreamEnded()
	case *http2.PushPromiseFrame:
		f.promised = frame.PromiseID
		f.endStream = false
		f.observer.promised(frame.PromiseID)
	}

	fragment := frame.(interface {
		HeaderBlockFragment() []byte
		HeadersEnded() bool
	})
	if _, err := f.decoder.Write(fragment.HeaderBlockFragment()); err != nil {
		return err
	}
	if !fragment.HeadersEnded() {
		return nil
	}
	if err := f.decoder.Close(); err != nil {
		return err
	}
	return f.filterBlock(frame.Header().StreamID)
}

// filterBlock passes on what a visitor may see of the current header block.
func (f *frameFilter) filterBlock(stream uint32) error {
	fields := f.fields
	f.fields = nil

	if len(fields) > 0 && fields[0].Name == ":status" {
		status, _ := strconv.Atoi(fields[0].Value)
		if status > http.StatusContinue && status < http.StatusOK {
			return nil
		}
		f.observer.responded(stream, status)
		fields = slices.DeleteFunc(fields, func(field hpack.HeaderField) bool { return field.Name == "date" })
	}
	if f.endStream {
		f.observer.ended(stream)
	}

	for _, field := range fields {
		if err := f.encoder.WriteField(field); err != nil {
			return err
		}
	}
	return f.writeEncoded(stream)
}

// writeEncoded writes the encoded header block as frames.
func (f *frameFilter) writeEncoded(stream uint32) (err error) {
	const promiseSize = 4
	first := f.encoded.Next(safeFrameSize - promiseSize)
	if f.promised != 0 {
		err = f.framer.WritePushPromise(http2.PushPromiseParam{
			StreamID:      stream,
			PromiseID:     f.promised,
			BlockFragment: first,
			EndHeaders:    f.encoded.Len() == 0,
		})
	} else {
		err = f.framer.WriteHeaders(http2.HeadersFrameParam{
			StreamID:      stream,
			BlockFragment: first,
			EndStream:     f.endStream,
			EndHeaders:    f.encoded.Len() == 0,
		})
	}

	for err == nil && f.encoded.Len() > 0 {
		next := f.encoded.Next(safeFrameSize)
		err = f.framer.WriteContinuation(stream, f.encoded.Len() == 0, next)
	}
	return err
}
