package sam

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"testing/iotest"
)

// TestReaderGrows checks that a connection's buffer grows only with the data that it receives.
func TestReaderGrows(t *testing.T) {
	packet := "RAW SEND SIZE=1000\n" + strings.Repeat("p", 1000)
	for _, test := range []struct {
		name, input string
		payload     int
		want        int
	}{
		{"short lines", strings.Repeat("PING\n", 5000), 0, minBuffer},
		{"a long line", strings.Repeat("x", MaxLine-2) + "\n", 0, MaxLine},
		{"an overlong line", strings.Repeat("x", 1<<20), 0, MaxLine},
		{"a truncated payload", "RAW SEND SIZE=65536\n1234", MaxPayload, minBuffer},
		{"packets", strings.Repeat(packet, 2000), 1000, maxBuffer},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := NewReader(strings.NewReader(test.input))
			var err error
			for err == nil {
				if _, err = r.Line(); err == nil && test.payload > 0 {
					_, err = r.Payload(test.payload)
				}
			}
			if len(r.buf) != test.want {
				t.Errorf("buffer size = %d, want %d (last error: %v)", len(r.buf), test.want, err)
			}
		})
	}
}

// TestReaderPieces checks that lines and payloads are complete, regardless of how the input is
// split into reads.
func TestReaderPieces(t *testing.T) {
	var input bytes.Buffer
	for size := 1; size <= MaxPayload; size = size*3 + 1 {
		fmt.Fprintf(&input, "SIZE=%d\n%s", size, strings.Repeat("p", size))
	}
	for name, wrap := range map[string]func(io.Reader) io.Reader{
		"whole": func(r io.Reader) io.Reader { return r }, "bytes": iotest.OneByteReader,
		"halves": iotest.HalfReader, "error with data": iotest.DataErrReader,
	} {
		r := NewReader(wrap(bytes.NewReader(input.Bytes())))
		for size := 1; size <= MaxPayload; size = size*3 + 1 {
			line, err := r.Line()
			if err != nil || string(line) != fmt.Sprintf("SIZE=%d", size) {
				t.Fatalf("%s: Line = %q, %v; want SIZE=%d", name, line, err, size)
			}
			if b, err := r.Payload(size); err != nil || len(b) != size || bytes.Trim(b, "p") != nil {
				t.Fatalf("%s: Payload returned %d bytes, %v; want %d bytes of 'p'", name, len(b), err, size)
			}
		}
		if _, err := r.Line(); err != io.EOF {
			t.Errorf("%s: Line at end of input: %v, want EOF", name, err)
		}
	}
}

func TestReaderDetach(t *testing.T) {
	src := strings.NewReader("STREAM CONNECT ID=a\nGET / HTTP/1.0\r\n\r\n")
	r := NewReader(src)
	line, err := r.Line()
	if err != nil {
		t.Fatal(err)
	}
	if rest := r.Detach(); string(rest) != "GET / HTTP/1.0\r\n\r\n" || string(line) != "STREAM CONNECT ID=a" {
		t.Errorf("Detach = %q after line %q; want the HTTP request after the STREAM CONNECT line", rest, line)
	}
	if rest := r.Detach(); rest != nil || r.buf != nil {
		t.Errorf("second Detach = %q, buffer size %d; want nil and no buffer", rest, len(r.buf))
	}
}

// TestReaderDeadline checks that a line interrupted by a deadline is completed by the next call.
func TestReaderDeadline(t *testing.T) {
	r := NewReader(io.MultiReader(strings.NewReader("PI"), &failOnceReader{err: os.ErrDeadlineExceeded}, strings.NewReader("NG\n")))
	if _, err := r.Line(); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal(err)
	}
	if line, err := r.Line(); string(line) != "PING" {
		t.Errorf("Line after the deadline = %q, %v; want PING", line, err)
	}
}

// A failOnceReader returns its error once and io.EOF afterwards.
type failOnceReader struct{ err error }

func (o *failOnceReader) Read([]byte) (int, error) {
	err := o.err
	o.err = io.EOF
	return 0, err
}
