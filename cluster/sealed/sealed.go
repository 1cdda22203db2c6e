// Package sealed carries still-encrypted packets between the frontend of an Onelease router and the
// backend that owns the Destination, as a SAM RAW session with SEALED=true. DESIGN.md describes the
// protocol.
//
// The frontend calls Serve for each connection, and the owner calls Run. Within one process the
// two sides use Router and Sink directly.
//
// This package is unsupported: any release may change, move or delete it.
package sealed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/coalesce"
	"github.com/onelease/onelease/internal/liveness"
	"github.com/onelease/onelease/internal/rawio"
)

// A Router is the owner's view of a frontend. Its methods are those of link.Session.
type Router interface {
	SendPacket(link.Packet) error
	FindSigned(ctx context.Context, remote i2p.Hash) ([]byte, error)
	Capacity() (send, receive int)
	RoundTrip() time.Duration
}

// A Sink is a frontend's view of the owner. Calls to Up, Health and Down do not overlap, and may
// block for seconds. The other methods must not block.
type Sink interface {
	// Up reports that the router is connected. Health follows.
	Up(Router)
	// Health reports whether the router has an outbound tunnel, and whether it is unresponsive.
	Health(sends, suspected bool)
	// Down reports that the router is lost, or could not be reached.
	Down(error)
	// Receive handles a packet from an inbound tunnel. It may modify garlic but must not retain it.
	// After an error the packet is counted as dropped.
	Receive(tunnel uint32, garlic []byte) error
	// Status has the same meaning as link.Config.Status.
	Status(id uint32, err error)
}

// maxQueued is the maximum number of bytes waiting to be written.
const maxQueued = 4 << 20

// A wire reads and writes SAM lines on a connection. Any goroutine may write.
type wire struct {
	conn    net.Conn
	in      *sam.Reader
	out     *coalesce.Writer
	command sam.Command
	timeout atomic.Int64 // read timeout, as a time.Duration
}

func newWire(conn net.Conn) *wire {
	conn = rawio.Conn(conn)
	w := &wire{conn: conn, out: coalesce.New(conn, maxQueued)}
	w.in = sam.NewReader(w)
	w.timeout.Store(int64(liveness.MaxLossTimeout))
	return w
}

// Read reads from the connection, and fails if the other side is silent for too long.
func (w *wire) Read(b []byte) (int, error) {
	w.conn.SetReadDeadline(time.Now().Add(time.Duration(w.timeout.Load())))
	n, err := w.conn.Read(b)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = link.ErrSilent
	}
	return n, err
}

// close closes the connection, after allowing a second for queued lines to be written.
func (w *wire) close() {
	w.conn.SetWriteDeadline(time.Now().Add(time.Second))
	w.out.Close()
	w.conn.Close()
}

// readCommand reads a line into w.command.
func (w *wire) readCommand() error {
	line, err := w.in.Line()
	if err != nil {
		return err
	}
	return w.command.Parse(line)
}

// payload reads the SIZE bytes after the current line. This invalidates the line's options.
func (w *wire) payload() ([]byte, error) {
	size, err := w.command.Number("SIZE", 0, sam.MaxPayload)
	if err != nil || size == 0 {
		return nil, err
	}
	return w.in.Payload(size)
}

// number returns an unsigned option of the current line, or 0 if it is missing. A parse error is
// stored in *err.
func (w *wire) number(key string, bits int, err *error) uint64 {
	text, present := w.command.Bytes(key)
	if !present {
		return 0
	}
	n, parseErr := strconv.ParseUint(string(text), 10, bits)
	if parseErr != nil {
		*err = fmt.Errorf("%s must be a number of up to %d bits", key, bits)
	}
	return n
}

// result returns the error that the current line reports.
func (w *wire) result() error {
	switch result := sam.Result(w.command.Value("RESULT")); result {
	case sam.ResultOK:
		return nil
	case sam.ResultKeyNotFound:
		return i2p.ErrNotFound
	case sam.ResultInvalidKey:
		return fmt.Errorf("%s: %w", w.command.Value("MESSAGE"), i2p.ErrUnsupported)
	default:
		return fmt.Errorf("the frontend reports: %s", w.command.Value("MESSAGE"))
	}
}

// printf writes a control line, which overtakes queued packets.
func (w *wire) printf(format string, args ...any) error {
	return w.out.AppendUrgent(func(b []byte) []byte { return fmt.Appendf(b, format, args...) })
}

// appendNumber appends an option with a numeric value, unless the value is 0.
func appendNumber(b []byte, key string, value uint64) []byte {
	if value == 0 {
		return b
	}
	return strconv.AppendUint(append(append(append(b, ' '), key...), '='), value, 10)
}

// appendPayload terminates a line with the SIZE option, and appends the payload.
func appendPayload(b, payload []byte) []byte {
	return append(append(appendNumber(b, "SIZE", uint64(len(payload))), '\n'), payload...)
}
