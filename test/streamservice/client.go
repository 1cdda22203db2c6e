package streamservice

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// ErrAnswer is returned when the server's reply is not "ok".
var ErrAnswer = errors.New("unexpected server reply")

// Get asks the server to send t and records its arrival in m. It returns ErrBytes if any byte is
// wrong.
func Get(conn net.Conn, t Transfer, m *Meter) error {
	m.reset()
	if _, err := fmt.Fprintf(conn, "get %d %d %d\n", t.Size, t.Seed, t.Rate); err != nil {
		return err
	}
	return t.receive(conn, m)
}

// GetLast is like Get, but the server closes the connection immediately after the last byte, and
// the next read must return io.EOF.
func GetLast(conn net.Conn, t Transfer, m *Meter) error {
	m.reset()
	if _, err := fmt.Fprintf(conn, "last %d %d %d\n", t.Size, t.Seed, t.Rate); err != nil {
		return err
	}
	if err := t.receive(conn, m); err != nil {
		return err
	}
	if n, err := conn.Read(make([]byte, 1)); n > 0 || !errors.Is(err, io.EOF) {
		return fmt.Errorf("after the last byte: %d bytes and %v, want EOF", n, err)
	}
	return nil
}

// Put sends t and waits until the server confirms that it received every byte.
func Put(conn net.Conn, t Transfer) error {
	if _, err := fmt.Fprintf(conn, "put %d %d\n", t.Size, t.Seed); err != nil {
		return err
	}
	if err := t.send(conn); err != nil {
		return err
	}
	response, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return fmt.Errorf("wait for the server's answer: %w", err)
	}
	if response = strings.TrimSpace(response); response != "ok" {
		return fmt.Errorf("%w %q", ErrAnswer, response)
	}
	return nil
}

// An Echo is a connection on which the server echoes everything. It is for streams that are mostly
// idle.
type Echo struct {
	conn  net.Conn
	lines *bufio.Reader
}

// NewEcho switches conn to echo mode.
func NewEcho(conn net.Conn) (*Echo, error) {
	_, err := fmt.Fprintln(conn, "echo")
	return &Echo{conn, bufio.NewReader(conn)}, err
}

// AskUntil is like Ask, with a deadline.
func (e *Echo) AskUntil(line string, deadline time.Time) (time.Duration, error) {
	if err := e.conn.SetDeadline(deadline); err != nil {
		return 0, err
	}
	return e.Ask(line)
}

// Ask sends line, which must not end in a newline, and returns the round-trip time.
func (e *Echo) Ask(line string) (time.Duration, error) {
	start := time.Now()
	if _, err := fmt.Fprintln(e.conn, line); err != nil {
		return 0, err
	}
	got, err := e.lines.ReadString('\n')
	switch {
	case err != nil:
		return 0, fmt.Errorf("wait for the echo: %w", err)
	case strings.TrimSpace(got) != line:
		return 0, fmt.Errorf("%w: sent %q, got %q", ErrBytes, line, got)
	}
	return time.Since(start), nil
}
