package samconform

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"
)

// maxLine is the maximum length of a line read from a bridge.
const maxLine = 128 << 10

// A conn is a control connection to the bridge, or the stream that it has become.
type conn struct {
	c *check
	net.Conn
	in *bufio.Reader
}

// dial opens a connection that is closed when the row finishes.
func (c *check) dial() *conn { return c.dialTo(c.tcp) }

func (c *check) dialTo(addr string) *conn {
	var d net.Dialer
	raw, err := d.DialContext(c.ctx, "tcp", addr)
	c.must(err)
	c.addCleanup(func() { raw.Close() })
	return c.wrap(raw)
}

func (c *check) wrap(raw net.Conn) *conn { return &conn{c, raw, bufio.NewReaderSize(raw, maxLine)} }

// newest stands for the newest version that the bridge supports.
const newest = ""

// hello dials the bridge and negotiates the given version.
func (c *check) hello(version string) *conn {
	if version == newest {
		version = c.version
	}
	d := c.dial()
	d.request("HELLO VERSION MIN=%s MAX=%[1]s", version).is("HELLO REPLY", "RESULT=OK", "VERSION="+version)
	return d
}

// writeRaw writes b unchanged.
func (d *conn) writeRaw(b string) {
	_ = d.SetWriteDeadline(time.Now().Add(d.c.localTimeout))
	if _, err := io.WriteString(d, b); err != nil {
		d.c.fail("write: %v", err)
	}
}

// sendLine writes a formatted line.
func (d *conn) sendLine(format string, args ...any) { d.writeRaw(fmt.Sprintf(format, args...) + "\n") }

// request sends a line and waits up to tunnelTimeout for the reply.
func (d *conn) request(format string, args ...any) reply {
	d.sendLine(format, args...)
	return d.readReply()
}

// requestLocal is like request for a command that the bridge can answer by itself.
func (d *conn) requestLocal(format string, args ...any) reply {
	d.sendLine(format, args...)
	return d.readReplyWithin(d.c.localTimeout)
}

// readReply waits up to tunnelTimeout for a line.
func (d *conn) readReply() reply { return d.readReplyWithin(d.c.tunnelTimeout) }

func (d *conn) readReplyWithin(t time.Duration) reply {
	line, err := d.readLine(t)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return reply{c: d.c, readErr: fmt.Sprintf("no answer in %v", t)}
	case errors.Is(err, bufio.ErrBufferFull):
		return reply{c: d.c, readErr: "an unterminated line"}
	case err != nil:
		return reply{c: d.c, readErr: "closed the connection", closed: true}
	}
	return parse(d.c, strings.TrimSuffix(string(line), "\n"))
}

// readLine reads a line that starts within t. Once it has started, the deadline is extended,
// because a partial line is lost at a deadline.
func (d *conn) readLine(t time.Duration) ([]byte, error) {
	_ = d.SetReadDeadline(time.Now().Add(t))
	if _, err := d.in.Peek(1); err != nil {
		return nil, err
	}
	_ = d.SetReadDeadline(time.Now().Add(d.c.localTimeout))
	return d.in.ReadSlice('\n')
}

// expectSilence fails if the bridge sends anything or closes the connection within a short time.
func (d *conn) expectSilence(why string) {
	r := d.readReplyWithin(300 * time.Millisecond)
	if r.readErr == "" || r.closed {
		d.c.fail("%s: %s; want silence", why, r)
	}
}

// expectBytes reads len(want) bytes and fails unless they equal want.
func (d *conn) expectBytes(want string) {
	_ = d.SetReadDeadline(time.Now().Add(d.c.tunnelTimeout))
	got := make([]byte, len(want))
	n, err := io.ReadFull(d.in, got)
	if err != nil || string(got) != want {
		d.c.fail("read %d of %d bytes (%v), content matches = %v: %.60q", n, len(want), err, string(got) == want, got[:n])
	}
}

// expectClose waits until the bridge closes the connection, discarding any earlier data.
func (d *conn) expectClose(why string) {
	_ = d.SetReadDeadline(time.Now().Add(d.c.tunnelTimeout))
	if _, err := io.Copy(io.Discard, d.in); errors.Is(err, os.ErrDeadlineExceeded) {
		d.c.fail("%s: connection is still open, want it closed", why)
	}
}

// closeAndWait closes the connection and briefly waits for the bridge to notice, so that the next
// row using this session finds nothing pending on it.
func (d *conn) closeAndWait() {
	if closer, ok := d.Conn.(interface{ CloseWrite() error }); ok && closer.CloseWrite() == nil {
		_ = d.SetReadDeadline(time.Now().Add(time.Second))
		_, _ = io.Copy(io.Discard, d.in)
	}
	d.Close()
}

// expectEOF waits until the bridge closes the connection, and fails if any data arrives first.
func (d *conn) expectEOF(why string) {
	_ = d.SetReadDeadline(time.Now().Add(d.c.tunnelTimeout))
	_, err := d.in.ReadByte()
	switch {
	case err == nil:
		_ = d.in.UnreadByte()
		d.c.fail("%s: received %s, want no data", why, d.readReplyWithin(d.c.localTimeout))
	case errors.Is(err, os.ErrDeadlineExceeded):
		d.c.fail("%s: connection is still open, want it closed", why)
	}
}
