package sam

import (
	"errors"
	"io"
	"net"
	"os"
	"time"
)

// A Control is the part of a client's control connection that all SAM servers share: it reads lines
// sequentially, and requires HELLO first. The server runs the commands and decides how long a
// client may be silent; see ControlHandler. A Control is not safe for concurrent use, except for
// setting the deadlines of Conn.
type Control struct {
	Conn   net.Conn
	Reader *Reader
	// Command is the line that was read last.
	Command Command
	// Greeted is set after a HELLO, and Minor is then the version: 3.Minor.
	Greeted bool
	Minor   int
}

// A ControlHandler is a server's part in a control connection. An error from any of its methods
// closes the connection.
type ControlHandler interface {
	// Next is called before each line is read. It may set the deadline for that.
	Next() error
	// Handle runs the Command of the Control.
	Handle() error
	// TimedOut is called when a read deadline has passed.
	TimedOut() error
}

// ErrQuit closes the connection of a client that has sent QUIT.
var ErrQuit = errors.New("client quit")

// Serve reads and dispatches lines until an error occurs.
func (c *Control) Serve(h ControlHandler) error {
	for {
		if err := h.Next(); err != nil {
			return err
		}
		line, err := c.Reader.Line()
		if err == nil {
			err = c.HandleLine(line, h)
		} else if errors.Is(err, os.ErrDeadlineExceeded) {
			err = h.TimedOut()
		}
		if err != nil {
			return err
		}
	}
}

// HandleLine parses and dispatches a line. Empty lines are skipped.
func (c *Control) HandleLine(line []byte, h ControlHandler) error {
	if err := c.Command.Parse(line); err == ErrEmpty {
		return nil
	} else if err != nil {
		return err
	}
	if !c.Greeted && c.Command.Kind != KindHello {
		return Refusef(ResultI2PError, "begin with HELLO VERSION")
	}
	return h.Handle()
}

// Negotiate returns the minor number of the version that a HELLO asks for. The server then
// sets Greeted and Minor.
func (c *Control) Negotiate() (int, error) {
	if c.Greeted {
		return 0, Refusef(ResultI2PError, "HELLO was already sent")
	}
	return Negotiate(c.Command.Value("MIN"), c.Command.Value("MAX"))
}

// HelpTopic returns the word after HELP, which the parser treats as an option without a value.
func (c *Control) HelpTopic() string {
	for topic := range c.Command.Options() {
		return topic
	}
	return ""
}

// LastReply returns the kind of reply that explains to a client why its connection is closing. It
// returns false if the client closed the connection and would not read the reply.
func (c *Control) LastReply(reason error) (Kind, bool) {
	var broken net.Error
	switch {
	case errors.Is(reason, ErrQuit), errors.Is(reason, io.EOF), errors.Is(reason, io.ErrUnexpectedEOF),
		errors.Is(reason, io.ErrClosedPipe), errors.Is(reason, net.ErrClosed), errors.As(reason, &broken):
		return KindUnknown, false
	case !c.Greeted:
		return KindHelloReply, true
	}
	return KindSessionStatus, true
}

const (
	// lingerTimeout is how long Linger waits for a client.
	lingerTimeout = time.Second
	// lingerBytes is how much Linger reads at most.
	lingerBytes = 16 << 20
)

// Linger half-closes the connection, and reads the client's side until that closes, for at most a
// second. Closing with unread input would reset the connection, and the client might lose the final
// reply.
func (c *Control) Linger() {
	if closer, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		closer.CloseWrite()
	}
	c.Conn.SetReadDeadline(time.Now().Add(lingerTimeout))
	io.CopyN(io.Discard, c.Conn, lingerBytes)
}
