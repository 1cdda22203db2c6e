package pluginwire

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"time"
)

// Write blocks until all of p has been written to the socket.
func (c *Conn) Write(p []byte) (written int, err error) {
	c.wmu.Lock()
	defer c.wmu.Unlock()
	err = c.writeState()
	for err == nil && written < len(p) {
		var n int
		n, err = c.writeFrame(p[written:])
		written += n
	}
	return written, err
}

// writeState returns an error if c can no longer be written to.
func (c *Conn) writeState() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closing:
		return net.ErrClosed
	case c.readErr != nil && c.readErr != io.EOF:
		return c.readErr
	case c.endSent:
		return net.ErrClosed
	}
	return c.writeErr
}

// writeFrame writes one frame with a prefix of p. If a deadline interrupted the previous frame, it
// completes that frame from p instead.
func (c *Conn) writeFrame(p []byte) (int, error) {
	if c.payloadLeft == 0 {
		c.payloadLeft = min(len(p), MaxFrame)
		c.headerLeft = headerSize
		putHeader(c.header[:], typeData, c.payloadLeft)
	}
	c.vec = [2][]byte{c.header[headerSize-c.headerLeft:], p[:min(len(p), c.payloadLeft)]}
	c.parts = c.vec[:]
	total, err := c.parts.WriteTo(c.raw)
	c.vec = [2][]byte{}
	headerBytes := min(int(total), c.headerLeft)
	n := int(total) - headerBytes
	c.headerLeft -= headerBytes
	c.payloadLeft -= n
	if c.headerLeft == headerSize {
		c.payloadLeft = 0 // nothing was written, so the frame has not begun
	}
	if err != nil {
		err = c.writeFailed(err)
	}
	return n, err
}

// CloseWrite sends END, so that the other end reads io.EOF after the written data. It blocks like
// Write. If a deadline left a frame incomplete, it resets the stream instead.
func (c *Conn) CloseWrite() error {
	c.wmu.Lock()
	defer c.wmu.Unlock()
	if c.hasSentEnd() {
		return nil
	}
	if err := c.writeState(); err != nil {
		return err
	}
	if c.payloadLeft > 0 {
		c.Reset()
		return os.ErrDeadlineExceeded
	}
	var end [headerSize]byte
	putHeader(end[:], typeEnd, 0)
	if _, err := c.raw.Write(end[:]); err != nil {
		return c.writeFailed(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endSent = true
	if c.readErr != nil {
		c.release()
	}
	return nil
}

func (c *Conn) hasSentEnd() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.endSent && !c.closing
}

// writeFailed converts a write error of raw to the error for Write. All errors except timeouts are
// permanent.
func (c *Conn) writeFailed(err error) error {
	state := c.writeState()
	switch {
	case state != nil:
		return state
	case errors.Is(err, os.ErrDeadlineExceeded):
		return os.ErrDeadlineExceeded
	}
	reason := c.closeReason()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeErr = reason
	return reason
}

const (
	drainTimeout = time.Second // ample time to read a socket's buffer
	maxDrain     = 1 << 20     // larger than a socket's buffer
)

// closeReason determines why the other end closed the connection by scanning the remaining input,
// which stays available to Read. If a Read was pending, it has already recorded the reason.
func (c *Conn) closeReason() error {
	c.raw.SetReadDeadline(time.Now().Add(drainTimeout))
	c.rmu.Lock()
	defer c.rmu.Unlock()
	end := c.readEndErr()
	if end != nil && end != io.EOF {
		return end
	}
	rest, _ := io.ReadAll(io.LimitReader(c.reader, maxDrain))
	c.reader.Reset(bytes.NewReader(rest))
	return resetError(rest, c.dataRemaining, end)
}

// resetError scans the frames in b, which begin at offset left, and returns the error of a RESET
// frame. Without one, it returns net.ErrClosed if b contains END or end is io.EOF, and ErrBroken
// otherwise.
func resetError(b []byte, left int, end error) error {
	for len(b) >= left+headerSize {
		b = b[left:]
		t, n, err := parseHeader(b)
		b, left = b[headerSize:], n
		switch {
		case err != nil:
			return err
		case t == typeEnd:
			end = io.EOF
		case t == typeReset && len(b) >= n:
			return parseReset(b[:n])
		case t != typeData && t != typeReset:
			return unexpectedFrame(t)
		}
	}
	if end == io.EOF {
		return net.ErrClosed
	}
	return ErrBroken
}
