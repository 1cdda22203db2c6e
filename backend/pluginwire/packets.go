package pluginwire

import (
	"bufio"
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/coalesce"
)

const (
	// packetBatch is the size of the read buffer. It must hold a whole frame.
	packetBatch = 128 << 10
	// packetQueue is the maximum number of bytes queued for a slow peer. It matches
	// host.Config.ReceiveBuffer.
	packetQueue = 1 << 20
	// flushTimeout limits how long Close waits for queued packets to be written.
	flushTimeout = time.Second
)

// A PacketConn is either end of a datagram port carried over a connection to the data socket. It is
// a net.PacketConn whose addresses are *i2p.Addr. ReadFrom truncates datagrams that do not fit, and
// returns shared addresses, which must not be modified. WriteTo never blocks: it fails with
// coalesce.ErrFull if the other end is slow.
type PacketConn struct {
	raw   net.Conn
	local *i2p.Addr
	out   *coalesce.Writer
	lost  atomic.Uint64

	rmu    sync.Mutex // held by a ReadFrom
	reader *bufio.Reader
	addrs  addrCache

	mu                          sync.Mutex
	readDeadline, writeDeadline time.Time
	closed, readClosed          bool
}

// NewPacketConn returns a PacketConn for a connection whose preface has been read. It is called by
// the host. The PacketConn can carry datagrams after Begin.
func NewPacketConn(raw net.Conn, local *i2p.Addr) *PacketConn {
	if local == nil {
		local = &i2p.Addr{}
	}
	return &PacketConn{
		raw:    raw,
		local:  local,
		reader: bufio.NewReaderSize(raw, packetBatch),
		out:    coalesce.New(raw, packetQueue),
	}
}

// OpenPackets connects to the datagram port with the id of an earlier Open message. It is called by
// the plugin.
func OpenPackets(ctx context.Context, socket string, token Token, id uint64, local *i2p.Addr) (*PacketConn, error) {
	var c *PacketConn
	err := open(ctx, socket, Preface{token, Packets, id}.AppendTo(nil), func(raw net.Conn) error {
		c = NewPacketConn(raw, local)
		first := Conn{reader: c.reader}
		_, err := first.readReply()
		return err
	})
	if err != nil {
		if c != nil {
			c.Close()
		}
		return nil, err
	}
	return c, nil
}

// Begin sends OK. It is called by the host.
func (c *PacketConn) Begin() error {
	return c.out.Append(func(b []byte) []byte { return appendFrame(b, typeOK, emptyFrame) })
}

// Refuse sends ERROR and closes the connection. It is called by the host.
func (c *PacketConn) Refuse(err error) error {
	c.out.Append(func(b []byte) []byte { return appendFrame(b, typeError, Of(err).AppendTo) })
	return c.Close()
}

// Close interrupts all pending calls and closes the connection. It waits up to a second for queued
// packets to be sent.
func (c *PacketConn) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return c.opError("close", nil, net.ErrClosed)
	}
	c.closed = true
	c.raw.SetReadDeadline(time.Unix(1, 0))
	c.raw.SetWriteDeadline(time.Now().Add(flushTimeout))
	c.mu.Unlock()
	c.out.Close()
	c.raw.Close()
	return nil
}

// CloseRead makes pending and further reads fail with net.ErrClosed. Writes continue to work.
func (c *PacketConn) CloseRead() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readClosed = true
	c.raw.SetReadDeadline(time.Unix(1, 0))
}

// readState is like state, for a read.
func (c *PacketConn) readState() error {
	c.mu.Lock()
	readClosed := c.readClosed
	c.mu.Unlock()
	if readClosed {
		return net.ErrClosed
	}
	return c.state(&c.readDeadline)
}

// state returns an error if c is closed or the deadline has passed.
func (c *PacketConn) state(deadline *time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return net.ErrClosed
	case !deadline.IsZero() && !time.Now().Before(*deadline):
		return os.ErrDeadlineExceeded
	}
	return nil
}

// LocalAddr returns an *i2p.Addr.
func (c *PacketConn) LocalAddr() net.Addr { return c.local }

// SetDeadline sets both deadlines.
func (c *PacketConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline sets when ReadFrom fails with os.ErrDeadlineExceeded.
func (c *PacketConn) SetReadDeadline(t time.Time) error {
	return c.setDeadline(func() {
		c.readDeadline = t
		if !c.readClosed {
			c.raw.SetReadDeadline(t)
		}
	})
}

// SetWriteDeadline sets when WriteTo fails with os.ErrDeadlineExceeded.
func (c *PacketConn) SetWriteDeadline(t time.Time) error {
	return c.setDeadline(func() { c.writeDeadline = t })
}

func (c *PacketConn) setDeadline(set func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return c.opError("set", nil, net.ErrClosed)
	}
	set()
	return nil
}

func (c *PacketConn) opError(op string, to net.Addr, err error) error {
	return &net.OpError{Op: op, Net: i2p.Network, Source: c.local, Addr: to, Err: err}
}

var _ net.PacketConn = (*PacketConn)(nil)
