package pluginwire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/internal/coalesce"
)

// ReadFrom reads the next datagram, blocking until one arrives.
func (c *PacketConn) ReadFrom(p []byte) (int, net.Addr, error) {
	n, from, err := c.ReadPacket(p)
	if err != nil {
		return 0, nil, c.opError("read", nil, err)
	}
	return n, from, nil
}

// ReadPacket is like ReadFrom, but does not wrap errors in a net.OpError.
func (c *PacketConn) ReadPacket(p []byte) (int, *i2p.Addr, error) {
	c.rmu.Lock()
	defer c.rmu.Unlock()
	for {
		if err := c.readState(); err != nil {
			return 0, nil, err
		}
		t, content, err := c.readFrame()
		if err != nil {
			return 0, nil, err
		}
		if t != typePacket {
			continue
		}
		from, size, err := c.addrs.parse(content)
		if err != nil {
			return 0, nil, fmt.Errorf("datagram: %w: %w", ErrProtocol, err)
		}
		return copy(p, content[size:]), from, nil
	}
}

// readFrame reads the next frame. The payload is valid until the next call.
func (c *PacketConn) readFrame() (frameType, []byte, error) {
	b, err := c.reader.Peek(headerSize)
	if err != nil {
		return 0, nil, c.readFailed(err)
	}
	t, n, err := parseHeader(b)
	if err != nil {
		return 0, nil, err
	}
	if b, err = c.reader.Peek(headerSize + n); err != nil {
		return 0, nil, c.readFailed(err)
	}
	c.reader.Discard(len(b))
	switch t {
	case typePacket:
	case typeLost:
		lost, err := parseLost(b[headerSize:])
		c.lost.Store(lost)
		return t, nil, err
	default:
		return 0, nil, fmt.Errorf("frame of type %d on a datagram port: %w", t, ErrProtocol)
	}
	return t, b[headerSize:], nil
}

// readFailed converts a read error of raw to the error for ReadFrom. Any error except a timeout
// means that the port is closed.
func (c *PacketConn) readFailed(err error) error {
	if state := c.readState(); state != nil {
		return state
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return os.ErrDeadlineExceeded
	}
	return net.ErrClosed
}

// WriteTo sends a datagram to an *i2p.Addr.
func (c *PacketConn) WriteTo(p []byte, addr net.Addr) (int, error) {
	to, ok := addr.(*i2p.Addr)
	if !ok || to == nil {
		return 0, c.opError("write", addr, fmt.Errorf("address is a %T, want an *i2p.Addr", addr))
	}
	if err := c.WritePacket(p, to); err != nil {
		return 0, c.opError("write", addr, err)
	}
	return len(p), nil
}

// WritePacket is like WriteTo, but does not wrap errors in a net.OpError.
func (c *PacketConn) WritePacket(p []byte, to *i2p.Addr) error {
	if err := c.state(&c.writeDeadline); err != nil {
		return err
	}
	if len(p) > datagram.MaxSize {
		return fmt.Errorf("payload of %d bytes: %w", len(p), datagram.ErrTooLarge)
	}
	err := c.out.Append(func(b []byte) []byte {
		at := len(b)
		b = append(AppendAddr(append(b, 0, 0, 0, 0), to), p...)
		putHeader(b[at:], typePacket, len(b)-at-headerSize)
		return b
	})
	if errors.Is(err, coalesce.ErrClosed) {
		return net.ErrClosed
	}
	return err
}

// TellLost reports to the other end the total number of its datagrams that could not be sent.
func (c *PacketConn) TellLost(n uint64) error {
	return c.out.Append(func(b []byte) []byte {
		return appendFrame(b, typeLost, func(b []byte) []byte { return binary.BigEndian.AppendUint64(b, n) })
	})
}

// Lost returns the last count that the other end reported with TellLost.
func (c *PacketConn) Lost() uint64 { return c.lost.Load() }
