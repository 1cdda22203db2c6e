package sam

import (
	"bytes"
	"io"
	"testing"
	"testing/iotest"
	"unicode/utf8"
)

// realLines are lines sent by real programs and libraries.
var realLines = []string{
	// sam3 and goSam (Go)
	"HELLO VERSION MIN=3.0 MAX=3.1 ",
	"SESSION CREATE STYLE=STREAM FROM_PORT=0 TO_PORT=0 ID=x DESTINATION=TRANSIENT SIGNATURE_TYPE=EdDSA_SHA512_Ed25519 inbound.length=1 i2cp.leaseSetEncType=4,0",
	"SESSION ADD STYLE=DATAGRAM ID=sub FROM_PORT=0 TO_PORT=0 PORT=9000 HOST=127.0.0.1",
	"STREAM CONNECT ID=x FROM_PORT=0 TO_PORT=0 DESTINATION=AAAA SILENT=false",
	"STREAM ACCEPT ID=x SILENT=false",
	"NAMING LOOKUP NAME=zzz.i2p\r",
	"DEST GENERATE SIGNATURE_TYPE=7",
	// i2psam, i2pd's own tools, Bitcoin Core (C++)
	"SESSION CREATE STYLE=STREAM ID=0123456789 DESTINATION=TRANSIENT inbound.nickname=app SIGNATURE_TYPE=7 ",
	"SESSION CREATE STYLE=STREAM ID=5f5e1a2b3c DESTINATION=AAAA i2cp.leaseSetEncType=4,0 inbound.quantity=1 outbound.quantity=1",
	"STREAM CONNECT ID=5f5e1a2b3c DESTINATION=AAAA SILENT=false",
	// libtorrent (C++)
	"HELLO VERSION MIN=3.1 MAX=3.1",
	"SESSION CREATE STYLE=STREAM ID=lt-1 DESTINATION=TRANSIENT SIGNATURE_TYPE=7 i2cp.leaseSetEncType=4,0 inbound.quantity=3 outbound.quantity=3 inbound.length=3 outbound.length=3",
	// txi2p (Python)
	"SESSION CREATE STYLE=STREAM ID=txi2p DESTINATION=TRANSIENT inbound.nickname=txi2p",
	"STREAM FORWARD ID=txi2p PORT=12345 SILENT=false",
	// i2p-sam (Node)
	"SESSION CREATE ID=abc DESTINATION=AAAA STYLE=RAW PORT=9001 HOST=127.0.0.1",
	// typed by hand, and sent by bridges
	"hello version", "quit", "help session", "PING 1234 \"x", "AUTH ADD USER=\"foo\" PASSWORD=\"b\\\"ar\"",
	"NAMING REPLY RESULT=OK NAME=a.i2p VALUE=AAAA OPTION:_smtp._tcp=\"1 86400 0 0 25 x.b32.i2p\"",
	"DATAGRAM RECEIVED DESTINATION=AAAA SIZE=12 FROM_PORT=0 TO_PORT=0",
	"RAW SEND DESTINATION=AAAA SIZE=12 FROM_PORT=1 TO_PORT=2 PROTOCOL=6 ID=3",
	`SESSION CREATE STYLE=RAW ID="a \"b" X`,
}

// TestRealLines checks that all realLines are well-formed and in the command table.
func TestRealLines(t *testing.T) {
	for _, line := range realLines {
		var c Command
		if err := c.Parse(bytes.TrimSuffix([]byte(line), []byte{'\r'})); err != nil || c.Kind == KindUnknown {
			t.Errorf("Parse(%s): kind %v, error %v; want a known kind", line, c.Kind, err)
		}
	}
}

// printCommand returns c as the printer writes it.
func printCommand(c *Command) []byte {
	printed := append([]byte(c.Verb), ' ')
	printed = append(printed, c.Action...)
	if c.Text != nil {
		printed = append(printed, c.Text...)
	}
	for _, o := range c.options {
		printed = AppendOption(printed, string(o.key), string(o.value))
	}
	return printed
}

// FuzzParse checks that a parsed line is unchanged by printing and parsing it again.
func FuzzParse(f *testing.F) {
	for _, seed := range realLines {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		var c, again Command
		if c.Parse(bytes.Clone(line)) != nil || bytes.ContainsAny(line, "\n\r") {
			return
		}
		if err := again.Parse(printCommand(&c)); err != nil || formatCommand(&again) != formatCommand(&c) {
			t.Fatalf("round trip of %q differs (error: %v)\n%s\n%s", line, err, formatCommand(&c), formatCommand(&again))
		}
	})
}

// FuzzParseDatagram checks that the parts of a datagram's header come from the input, and that its
// options survive printing and parsing again.
func FuzzParseDatagram(f *testing.F) {
	for _, seed := range []string{
		"3.0 x AAAA\npayload", "3.3 x b.i2p FROM_PORT=1 TO_PORT=2 PROTOCOL=18 SEND_TAGS=3 SEND_LEASESET=false\r\n\n",
		"3.1 x \n\n", "2.0 x AAAA\np",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var c, again Command
		id, destination, payload, err := c.ParseDatagram(bytes.Clone(b))
		if err != nil {
			return
		}
		if len(payload) == 0 || !bytes.HasSuffix(b, payload) || len(id)+len(destination)+len(payload) > len(b) {
			t.Fatalf("ParseDatagram(%q) = ID %q, destination %q, payload %q; want parts of the input", b, id, destination, payload)
		}
		if bytes.ContainsAny(b[:len(b)-len(payload)-1], "\r") || !utf8.Valid(b) {
			return
		}
		header := []byte("3.0 " + string(id) + " " + string(destination))
		for _, o := range c.options {
			header = append(append(append(append(header, ' '), o.key...), '='), o.value...)
		}
		if _, _, _, err := again.ParseDatagram(append(header, "\np"...)); err != nil || formatCommand(&again) != formatCommand(&c) {
			t.Fatalf("round trip of %q differs (error: %v)\n%s\n%s", header, err, formatCommand(&c), formatCommand(&again))
		}
	})
}

// FuzzReader checks that a Reader returns the same lines and payloads however the input is split,
// and loses none.
func FuzzReader(f *testing.F) {
	f.Add([]byte("HELLO VERSION\r\nRAW SEND SIZE=4\n1234\nPING"), uint16(4))
	f.Fuzz(func(t *testing.T, input []byte, size uint16) {
		read := func(src io.Reader) (lines [][]byte, rest []byte) {
			r := NewReader(src)
			for {
				line, err := r.Line()
				if err != nil {
					return lines, r.Detach()
				}
				lines = append(lines, bytes.Clone(line))
				if bytes.HasSuffix(line, []byte("4")) {
					b, err := r.Payload(int(size))
					if err != nil {
						return lines, r.Detach()
					}
					lines = append(lines, bytes.Clone(b))
				}
			}
		}
		whole, rest := read(bytes.NewReader(input))
		pieces, restOfPieces := read(iotest.OneByteReader(bytes.NewReader(input)))
		total := len(rest)
		for i := range whole {
			total += len(whole[i])
			if i >= len(pieces) || !bytes.Equal(whole[i], pieces[i]) {
				t.Fatalf("line %d differs between whole and bytewise reads", i)
			}
		}
		if len(whole) != len(pieces) || !bytes.HasPrefix(rest, restOfPieces) || total > len(input) {
			t.Fatalf("whole and bytewise reads differ: %d and %d lines, %d and %d bytes left, of %d bytes of input", len(whole), len(pieces), len(rest), len(restOfPieces), len(input))
		}
	})
}
