package sealed

import (
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
)

// A script is a peer that sends fixed bytes and discards everything it receives.
type script struct {
	net.Conn
	io.Reader
}

func (s script) Read(b []byte) (int, error)     { return s.Reader.Read(b) }
func (script) Write(b []byte) (int, error)      { return len(b), nil }
func (script) Close() error                     { return nil }
func (script) SetReadDeadline(time.Time) error  { return nil }
func (script) SetWriteDeadline(time.Time) error { return nil }

// A counter is a Router and a Sink that counts payload bytes and calls to Down.
type counter struct{ bytes, downs atomic.Int64 }

func (c *counter) SendPacket(p link.Packet) error                     { return c.Receive(0, p.Garlic) }
func (*counter) FindSigned(context.Context, i2p.Hash) ([]byte, error) { return nil, i2p.ErrNotFound }
func (*counter) RoundTrip() time.Duration                             { return 0 }
func (*counter) Capacity() (int, int)                                 { return 1, 1 }
func (*counter) Up(Router)                                            {}
func (*counter) Health(bool, bool)                                    {}
func (*counter) Status(uint32, error)                                 {}
func (c *counter) Down(error)                                         { c.downs.Add(1) }
func (c *counter) Receive(_ uint32, b []byte) error                   { c.bytes.Add(int64(len(b))); return nil }

// FuzzSession checks that both sides survive any input, report the end of the session exactly once,
// and deliver no more bytes than they received.
func FuzzSession(f *testing.F) {
	f.Add("RAW SEND GATEWAY=" + i2p.Base64.EncodeToString(make([]byte, 32)) + " TUNNEL=1 OUTBOUND=2 ID=3 SIZE=2\nhiPING\n")
	f.Add("RAW SEND GATEWAY=" + strings.Repeat("A", 400) + " TUNNEL=99999999999 SIZE=-1\n")
	f.Add("NAMING LOOKUP ID=1 NAME=" + i2p.Hash{}.Base32() + "\n")
	f.Add("RAW RECEIVED TUNNEL=1 SIZE=2\nhiRAW STATUS ID=1 RESULT=I2P_ERROR\nPONG\nPONG\nNAMING REPLY RESULT=OK ID=9 SIZE=70000\n")
	f.Add("SESSION STATUS RESULT=OK RATE_OUT=18446744073709551615\n")
	f.Fuzz(func(t *testing.T, input string) {
		var router, sink counter
		owner := script{Reader: strings.NewReader(hello + "SESSION CREATE STYLE=RAW SEALED=true FENCE=01\n" + input)}
		err := Serve(t.Context(), owner, func(_ context.Context, _ []byte, s Sink) (func(), error) {
			s.Up(&router)
			return func() { router.Down(nil) }, nil
		})
		up := Run(t.Context(), script{Reader: strings.NewReader("HELLO REPLY RESULT=OK\nSESSION STATUS RESULT=OK\n" + input)}, []byte{1}, &sink)
		for _, c := range []*counter{&router, &sink} {
			if err == nil || !up || c.downs.Load() != 1 || c.bytes.Load() > int64(len(input)) {
				t.Errorf("Serve = %v, Run = %v, %d calls to Down, %d bytes delivered; want an error, true, 1 call and no more bytes than the input", err, up, c.downs.Load(), c.bytes.Load())
			}
		}
	})
}
