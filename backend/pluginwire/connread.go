package pluginwire

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// Read reads received data. It returns io.EOF after the other end has sent END.
func (c *Conn) Read(p []byte) (int, error) {
	c.rmu.Lock()
	defer c.rmu.Unlock()
	if err := c.readState(); err != nil || len(p) == 0 {
		return 0, err
	}
	for c.dataRemaining == 0 {
		if err := c.nextFrame(); err != nil {
			return 0, err
		}
	}
	n, err := c.reader.Read(p[:min(len(p), c.dataRemaining)])
	c.dataRemaining -= n
	if n == 0 {
		return 0, c.readFailed(err)
	}
	return n, nil
}

// nextFrame reads the header of the next DATA frame, or returns the error for Read. If the deadline
// passes, the state is unchanged.
func (c *Conn) nextFrame() error {
	if err := c.readEndErr(); err != nil {
		return err
	}
	b, err := c.reader.Peek(headerSize)
	if err != nil {
		return c.readFailed(err)
	}
	t, n, err := parseHeader(b)
	switch {
	case err != nil:
		return c.endRead(err)
	case t != typeData:
		return c.lastFrame(t, n)
	}
	c.dataRemaining = n
	c.reader.Discard(headerSize)
	return nil
}

// lastFrame reads an END or RESET frame whose header has been peeked.
func (c *Conn) lastFrame(t frameType, n int) error {
	if t != typeEnd && t != typeReset {
		return c.endRead(unexpectedFrame(t))
	}
	b, err := c.reader.Peek(headerSize + n)
	if err != nil {
		return c.readFailed(err)
	}
	c.reader.Discard(len(b))
	if t == typeEnd {
		return c.endRead(io.EOF)
	}
	return c.endRead(parseReset(b[headerSize:]))
}

// unexpectedFrame returns the error for a frame type that is invalid in a stream.
func unexpectedFrame(t frameType) error {
	return fmt.Errorf("frame of type %d in a stream: %w", t, ErrProtocol)
}

// parseReset returns the error carried by a RESET or ERROR frame, or the error from parsing it.
func parseReset(content []byte) error {
	e, err := ParseError(content)
	if err != nil {
		return err
	}
	return e
}

// readFailed converts a read error of raw to the error for Read. All errors except timeouts are
// permanent.
func (c *Conn) readFailed(err error) error {
	if state := c.readState(); state != nil {
		return state
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return os.ErrDeadlineExceeded // the deadline has been extended since
	}
	return c.endRead(ErrBroken)
}

// AwaitClose waits for the end of the stream. The host calls it after Read has returned io.EOF. It
// returns nil when the other end has closed the connection and thus wants no more data, or when
// both ends have sent END. Otherwise it returns the error that broke the stream.
func (c *Conn) AwaitClose() error {
	c.rmu.Lock()
	defer c.rmu.Unlock()
	b, err := c.reader.Peek(headerSize)
	if err != nil {
		return nil
	}
	t, n, err := parseHeader(b)
	switch {
	case err != nil:
		return c.endRead(err)
	case t != typeReset:
		return c.endRead(fmt.Errorf("frame of type %d after END: %w", t, ErrProtocol))
	}
	return c.lastFrame(t, n)
}
