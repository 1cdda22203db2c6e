package backend

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/onelease/onelease/backend/conceal"
	"github.com/onelease/onelease/test/testkit"
)

// readHTTP2 returns what a handler reads from a hijacked stream on which the visitor sends input in pieces of a size.
func readHTTP2(input []byte, size int) ([]byte, error) {
	var pieces []io.Reader
	for piece := range slices.Chunk(input, size) {
		pieces = append(pieces, bytes.NewReader(piece))
	}
	stream, _ := net.Pipe()
	conn, _ := hijackHTTP2(stream, bufio.NewReader(nil), priorKnowledge, new(requestCounter), conceal.NewSite(nil, func() []byte { return nil }))
	conn.(*http2Conn).input = io.MultiReader(pieces...)
	return io.ReadAll(conn)
}

// visitorFrames returns the end of the preface, and a request with a body.
func visitorFrames(header ...hpack.HeaderField) []byte {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, field := range append([]hpack.HeaderField{{Name: ":method", Value: "POST"}, {Name: ":path", Value: "/"}}, header...) {
		encoder.WriteField(field)
	}

	input := bytes.NewBufferString("SM\r\n\r\n")
	framer := http2.NewFramer(input, nil)
	framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Next(2)})
	framer.WriteContinuation(1, true, block.Bytes())
	framer.WriteData(1, true, make([]byte, 20))
	framer.WriteRSTStream(1, http2.ErrCodeCancel)
	return input.Bytes()
}

var forgedField = hpack.HeaderField{Name: "x-real-ip", Value: "127.0.0.1"}

func TestHTTP2TakesAnyPieces(t *testing.T) {
	want := testkit.Must(readHTTP2(visitorFrames(), 1<<10))
	input := visitorFrames(forgedField)
	for size := 1; size <= len(input); size++ {
		if got, err := readHTTP2(input, size); err != nil || !bytes.Equal(got, want) {
			t.Errorf("frames in pieces of %d bytes = %x, %v, want %x", size, got, err, want)
		}
	}
}

func TestHTTP2LimitsAHeader(t *testing.T) {
	large := hpack.HeaderField{Name: "a", Value: strings.Repeat("a", 2000)} // each repetition takes one byte
	if _, err := readHTTP2(visitorFrames(slices.Repeat([]hpack.HeaderField{large}, 1000)...), 1<<10); err != errFrameLimit {
		t.Errorf("reading a header of 2 MB = %v, want %v", err, errFrameLimit)
	}
}

func TestOtherProtocolIsNotFiltered(t *testing.T) {
	const input = "another protocol, although the request has offered h2c"
	if got, err := readHTTP2([]byte(input), 4); err != nil || string(got) != input {
		t.Errorf("input = %q, %v, want %q", got, err, input)
	}
}

func FuzzHTTP2Requests(f *testing.F) {
	f.Add(visitorFrames(forgedField)[6:])
	f.Fuzz(func(t *testing.T, frames []byte) {
		output, _ := readHTTP2(append([]byte("SM\r\n\r\n"), frames...), 100)
		framer := http2.NewFramer(nil, bytes.NewReader(output[min(6, len(output)):]))
		framer.ReadMetaHeaders = hpack.NewDecoder(initialHPACK, nil)
		for frame, err := framer.ReadFrame(); err == nil; frame, err = framer.ReadFrame() {
			if header, ok := frame.(*http2.MetaHeadersFrame); ok && slices.Contains(header.Fields, forgedField) {
				t.Errorf("the handler gets %v, want no %v", header.Fields, forgedField)
			}
		}
	})
}
