package pluginwire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/onelease/onelease/i2p"
)

// AcceptStream connects to the stream announced by an Incoming message. It is called by the plugin.
func AcceptStream(ctx context.Context, socket string, token Token, stream uint64) (*Conn, error) {
	return openStream(ctx, socket, Preface{token, Accepts, stream}.AppendTo(nil))
}

// DialStream opens a stream to address, which has the form "host:port". It is called by the plugin.
// If the host refuses, the error is an *Error. If ctx is done first, the error is its cause.
func DialStream(ctx context.Context, socket string, token Token, address string) (*Conn, error) {
	var timeout time.Duration
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(deadline), time.Millisecond)
	}
	if len(address) > maxControl-8 {
		return nil, fmt.Errorf("address of %d bytes: %w", len(address), i2p.ErrInvalid)
	}
	hello := Preface{Token: token, Role: Dials}.AppendTo(nil)
	return openStream(ctx, socket, appendFrame(hello, typeDial, func(b []byte) []byte {
		return appendDial(b, address, timeout)
	}))
}

// ReportTermination reports that the plugin has got SIGTERM. If it returns nil, the host will drain the plugin.
func ReportTermination(ctx context.Context, socket string, token Token) error {
	return open(ctx, socket, Preface{Token: token, Role: Terminates}.AppendTo(nil), func(raw net.Conn) error {
		defer raw.Close()
		_, err := NewConn(raw).readReply()
		return err
	})
}

// ConfirmTermination sends OK on a connection with the role Terminates. It is called by the host.
func ConfirmTermination(raw net.Conn) error {
	_, err := raw.Write(appendFrame(nil, typeOK, emptyFrame))
	return err
}

func openStream(ctx context.Context, socket string, hello []byte) (*Conn, error) {
	var conn *Conn
	err := open(ctx, socket, hello, func(raw net.Conn) error {
		conn = NewConn(raw)
		content, err := conn.readReply()
		if err == nil {
			conn.local, conn.remote, err = parseEnds(content)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// parseEnds parses the local and remote addresses in a stream's OK frame.
func parseEnds(b []byte) (local, remote *i2p.Addr, err error) {
	local, n, err := ParseAddr(b)
	if err == nil {
		remote, _, err = ParseAddr(b[n:])
	}
	return local, remote, err
}

// open connects to socket, sends hello, and calls await to read the reply. It gives up when ctx is
// done.
func open(ctx context.Context, socket string, hello []byte, await func(net.Conn) error) error {
	var d net.Dialer
	raw, err := d.DialContext(ctx, "unix", socket)
	if err != nil {
		return err // not wrapped, so that callers can check Temporary
	}
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	if _, err = raw.Write(hello); err == nil {
		err = await(raw)
	}
	if !stop() {
		return context.Cause(ctx)
	}
	if err != nil {
		raw.Close()
	}
	return err
}

// readReply reads the host's first frame. For OK it returns the payload, which is valid until the
// next read. For ERROR it returns the error.
func (c *Conn) readReply() ([]byte, error) { return c.readFirst(typeOK) }

// readFirst reads the first frame, which must be of type want or ERROR.
func (c *Conn) readFirst(want frameType) ([]byte, error) {
	b, err := c.reader.Peek(headerSize)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBroken, err)
	}
	t, n, err := parseHeader(b)
	if err == nil && t != want && t != typeError {
		err = fmt.Errorf("first frame is of type %d, want %d: %w", t, want, ErrProtocol)
	}
	if err != nil {
		return nil, err
	}
	if b, err = c.reader.Peek(headerSize + n); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBroken, err)
	}
	c.reader.Discard(len(b))
	if t == typeError {
		return nil, parseReset(b[headerSize:])
	}
	return b[headerSize:], nil
}

// ReadDial reads the target address and timeout from a connection with the role Dials. A timeout of
// 0 means none. It is called by the host.
func (c *Conn) ReadDial() (address string, timeout time.Duration, err error) {
	b, err := c.readFirst(typeDial)
	if err != nil {
		return "", 0, err
	}
	return parseDial(b)
}

// Watch returns a context that is also canceled if the plugin disconnects. The host calls it
// between ReadDial and Begin, and must call the returned function before using c again.
func (c *Conn) Watch(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if _, err := c.reader.Peek(1); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			cancel(ErrBroken)
		}
	}()
	return ctx, func() {
		c.raw.SetReadDeadline(time.Unix(1, 0))
		<-done
		c.raw.SetReadDeadline(time.Time{})
		cancel(nil)
	}
}

// Begin sends OK, after which c carries the stream. It is called by the host.
func (c *Conn) Begin(local, remote *i2p.Addr) error {
	c.local, c.remote = local, remote
	_, err := c.raw.Write(appendFrame(nil, typeOK, func(b []byte) []byte {
		return AppendAddr(AppendAddr(b, local), remote)
	}))
	return err
}

// Refuse sends ERROR and closes the connection. It is called by the host.
func (c *Conn) Refuse(err error) error {
	defer c.release()
	_, writeErr := c.raw.Write(appendFrame(nil, typeError, Of(err).AppendTo))
	return writeErr
}
