package sambridge

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/lib/coalesce"
)

// A conn is one control connection. Its fields belong to the goroutine in run, except the
// deadlines of Conn and out, which any goroutine may use.
//
//	new --HELLO, command--> control --SESSION CREATE--> control of a session
//	                           \----STREAM ...----------> a stream, or its ACCEPT or FORWARD
//
// A connection that carries a stream never becomes a control connection again.
type conn struct {
	sam.Control
	b       *Bridge
	source  string // the client's IP address
	network string // see networkOf
	local   bool   // from a listener on the loopback
	out     *output

	gotCommand bool // after HELLO
	user       string
	admin      bool
	session    *session    // created on this connection
	forward    *forward    // created on this connection
	unwatch    func() bool // reads are no longer interrupted when the bridge ends
	pingSent   time.Time   // time of a PING that is not answered yet, else zero
	knowsPing  bool        // the client has sent PING or PONG
	// lookups has an element for each running lookup; nil before the first.
	lookups chan struct{}
	evicted atomic.Bool
	// ending is why the connection has to end.
	ending atomic.Pointer[error]
}

// errDone ends a connection whose client was told why.
var errDone = errors.New("done")

func newConn(b *Bridge, nc net.Conn, local bool) *conn {
	c := &conn{b: b, Control: sam.Control{Conn: nc, Reader: sam.NewReader(nc)}, local: local, source: hostOf(nc.RemoteAddr()), network: networkOf(nc.RemoteAddr())}
	c.out = &output{nc: nc, timeout: b.cfg.Limits.WriteTime}
	return c
}

// refuse closes a connection above the limit. A TLS client gets no reason, since that would
// take a handshake.
func (c *conn) refuse() {
	c.b.stats.refused.Add(1)
	if c.b.cfg.TLS == nil {
		c.reply(sam.KindHelloReply, sam.Refusef(sam.ResultI2PError, "all %d connections are taken; close some", c.b.cfg.Limits.Conns))
	}
	c.Conn.Close()
}

// run serves the connection to its end and closes it.
func (c *conn) run() {
	defer c.Conn.Close()
	c.Conn.SetReadDeadline(time.Now().Add(c.b.cfg.Limits.HelloTime))
	err := c.Serve(c)
	if c.forward != nil {
		c.forward.end()
	}
	if c.session != nil {
		c.session.retire()
	}
	told := c.explain(err)
	c.out.close()
	if told && !c.evicted.Load() {
		c.Linger()
	}
	c.Conn.Close()
	if c.session != nil {
		c.session.end()
	}
}

// Next sets the deadline for the next line.
func (c *conn) Next() error {
	if c.b.ctx.Err() != nil {
		return sam.Refusef(sam.ResultI2PError, "the bridge is shutting down")
	}
	c.setDeadline()
	c.interrupt()
	return nil
}

// Handle runs a command.
func (c *conn) Handle() error {
	c.pingSent = time.Time{}
	if c.Greeted && !c.gotCommand {
		c.gotCommand = true
		c.b.conns.gotCommand(c)
	}
	if h := handlers[c.Command.Kind]; h != nil {
		return h(c)
	}
	return c.unknown()
}

// end makes run stop, and tell the client the reason. Any goroutine may call it.
func (c *conn) end(reason error) {
	c.ending.CompareAndSwap(nil, &reason)
	c.Conn.SetReadDeadline(pastDeadline)
}

// explain tells the client why its connection ends, unless it knows or ended it itself. It
// reports whether the client was told.
func (c *conn) explain(err error) bool {
	if errors.Is(err, errDone) {
		return true
	}
	kind, ok := c.LastReply(err)
	if ok {
		c.reply(kind, err)
	}
	return ok
}

// reply sends the result of err. It fails if the client is gone.
func (c *conn) reply(kind sam.Kind, err error) error {
	return c.send(func(b []byte) []byte { return sam.AppendReply(b, kind, err) })
}

// send writes the bytes that frame appends.
func (c *conn) send(frame func(b []byte) []byte) error { return c.out.send(frame) }

// whileConnected runs work, which may take long, and cancels it if the client closes the
// connection. It returns false then. Commands of the client wait meanwhile.
func (c *conn) whileConnected(work func(ctx context.Context)) (here bool) {
	ctx, cancel := context.WithCancel(c.b.ctx)
	defer cancel()
	done := make(chan struct{})
	c.clearDeadline()
	go func() {
		work(ctx)
		close(done)
		c.Conn.SetReadDeadline(pastDeadline)
	}()
	var err error
	for err == nil {
		err = c.Reader.ReadAhead()
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, sam.ErrLineTooLong) {
		cancel()
		<-done
		return false
	}
	<-done
	c.clearDeadline()
	return true
}

// clearDeadline lets the next read take any time.
func (c *conn) clearDeadline() { c.Conn.SetReadDeadline(noDeadline) }

// setDeadline sets the deadline for the next line: after HELLO, the limit for the next command;
// later, the time of silence before a PING.
func (c *conn) setDeadline() {
	switch limits := &c.b.cfg.Limits; {
	case !c.Greeted, !c.pingSent.IsZero():
	case !c.gotCommand:
		c.Conn.SetReadDeadline(time.Now().Add(limits.HelloTime))
	case c.Minor >= 2:
		c.Conn.SetReadDeadline(time.Now().Add(limits.PingTime))
	default:
		c.clearDeadline()
	}
}

// interrupt interrupts the next read of a connection that has to end, since setDeadline may
// have replaced the deadline that was to do that.
func (c *conn) interrupt() {
	if c.ending.Load() != nil || c.b.ctx.Err() != nil || c.evicted.Load() {
		c.Conn.SetReadDeadline(pastDeadline)
	}
}

// TimedOut ends the connection, or sends a PING if the deadline was for that.
func (c *conn) TimedOut() error {
	switch e := c.ending.Load(); {
	case e != nil:
		return *e
	case c.evicted.Load():
		return sam.Refusef(sam.ResultI2PError, "too many idle connections; send HELLO promptly")
	case c.b.ctx.Err() != nil:
		return sam.Refusef(sam.ResultI2PError, "the bridge is shutting down")
	case !c.gotCommand:
		return sam.Refusef(sam.ResultI2PError, "no command in %v", c.b.cfg.Limits.HelloTime)
	case !c.pingSent.IsZero():
		return sam.Refusef(sam.ResultI2PError, "no PONG in %v", c.b.cfg.Limits.PingTime)
	}
	return c.ping()
}

// ping sends a PING. Java closes all connections that do not answer; here a connection with a
// session or a forward stays open if the client has never used PING, since not all client
// libraries know it.
func (c *conn) ping() error {
	c.pingSent = time.Now()
	err := c.send(func(b []byte) []byte {
		return sam.AppendText(b, sam.KindPing, strconv.AppendInt(nil, c.pingSent.UnixMilli(), 10))
	})
	if c.knowsPing || c.session == nil && c.forward == nil {
		c.Conn.SetReadDeadline(c.pingSent.Add(c.b.cfg.Limits.PingTime))
	} else {
		c.clearDeadline()
	}
	return err
}

// An output writes to a control connection. Most connections get a line or two, which are
// written at once; one that gets datagrams has a queue, so that a slow client never blocks
// their delivery.
type output struct {
	nc      net.Conn
	timeout time.Duration
	closing atomic.Bool

	mu    sync.Mutex
	queue *coalesce.Writer
}

// send writes the bytes that frame appends, or queues them. If the queue is full the error is
// coalesce.ErrFull; others mean that the connection is broken.
func (o *output) send(frame func(b []byte) []byte) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.queue != nil {
		return o.queue.Append(frame)
	}
	_, err := o.Write(frame(nil))
	return err
}

// Write writes to the connection, in limited time. It closes a connection that cannot be
// written to, since the reader would not notice.
func (o *output) Write(b []byte) (int, error) {
	limit := o.timeout
	if o.closing.Load() {
		limit = min(limit, time.Second)
	}
	o.nc.SetWriteDeadline(time.Now().Add(limit))
	n, err := o.nc.Write(b)
	if err != nil {
		o.nc.Close()
	}
	return n, err
}

// startQueue queues all further output, up to limit bytes.
func (o *output) startQueue(limit int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.queue == nil {
		o.queue = coalesce.New(o, limit)
	}
}

// close writes the queued bytes, for a second at most.
func (o *output) close() {
	o.mu.Lock()
	queue := o.queue
	o.closing.Store(true)
	o.mu.Unlock()
	if queue != nil {
		o.nc.SetWriteDeadline(time.Now().Add(time.Second))
		queue.Close()
	}
}

// handlers serve the commands. An error ends the connection; a handler that only refuses a
// command sends a reply and returns nil.
var handlers = [sam.Kinds]func(*conn) error{
	sam.KindHello:         (*conn).onHello,
	sam.KindAuthEnable:    (*conn).onAuth,
	sam.KindAuthDisable:   (*conn).onAuth,
	sam.KindAuthAdd:       (*conn).onAuth,
	sam.KindAuthRemove:    (*conn).onAuth,
	sam.KindAuthList:      (*conn).onAuth,
	sam.KindSessionCreate: (*conn).onSessionCreate,
	sam.KindSessionAdd:    (*conn).onSessionAdd,
	sam.KindSessionRemove: (*conn).onSessionRemove,
	sam.KindStreamConnect: (*conn).onStreamConnect,
	sam.KindStreamAccept:  (*conn).onStreamAccept,
	sam.KindStreamForward: (*conn).onStreamForward,
	sam.KindDatagramSend:  (*conn).onDatagramSend,
	sam.KindRawSend:       (*conn).onRawSend,
	sam.KindNamingLookup:  (*conn).onNamingLookup,
	sam.KindDestGenerate:  (*conn).onDestGenerate,
	sam.KindPing:          (*conn).onPing,
	sam.KindPong:          (*conn).onPong,
	sam.KindQuit:          (*conn).onQuit,
	sam.KindStop:          (*conn).onQuit,
	sam.KindExit:          (*conn).onQuit,
	sam.KindHelp:          (*conn).onHelp,
}

// unknown replies to an unknown command, as Java does: "VERB STATUS".
func (c *conn) unknown() error {
	verb, what := c.Command.Verb, "unsupported command"
	if c.Command.Action == "" {
		what = "missing or unknown subcommand"
	}
	if !printable(verb) {
		return sam.Refusef(sam.ResultI2PError, "unsupported command, enter HELP for help")
	}
	return c.status(verb, sam.Refusef(sam.ResultI2PError, "%s, enter HELP for help", what))
}

// status sends "VERB STATUS" with the result of err.
func (c *conn) status(verb string, err error) error {
	return c.send(func(b []byte) []byte {
		return append(sam.AppendResult(append(append(b, verb...), " STATUS"...), err), '\n')
	})
}

// printable reports whether a verb can be repeated in a reply.
func printable(verb string) bool {
	return len(verb) <= 16 && strings.Trim(verb, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789") == ""
}

func (c *conn) onPong() error {
	c.knowsPing = true
	return nil
}

func (c *conn) onPing() error {
	c.knowsPing = true
	return c.send(func(b []byte) []byte { return sam.AppendText(b, sam.KindPong, c.Command.Text) })
}

// onQuit ends the connection and its session. A client that has read the answer may use the
// session's ID again at once.
func (c *conn) onQuit() error {
	verb := c.Command.Verb
	if c.session != nil {
		c.session.retire()
	}
	c.send(func(b []byte) []byte { return append(append(b, verb...), " STATUS RESULT=OK MESSAGE=bye\n"...) })
	return errDone
}

// onHelp prints the table of commands, or those of one verb.
func (c *conn) onHelp() error {
	return c.send(func(b []byte) []byte { return sam.AppendHelp(b, sam.ByBridge, c.HelpTopic()) })
}

func (c *conn) onHello() error {
	minor, err := c.Negotiate()
	if err == nil {
		err = c.authorize(c.Command.Value("USER"), c.Command.Value("PASSWORD"))
	}
	if err != nil {
		return err
	}
	c.Greeted, c.Minor = true, minor
	c.b.conns.gotHello(c)
	return c.send(func(b []byte) []byte { return sam.AppendHello(b, minor) })
}

// slowKeys limits how many RSA keys are made at once: one takes a processor for up to some
// seconds.
var slowKeys = make(chan struct{}, 1)

// makeKeys makes keys of a SIGNATURE_TYPE, unless ctx ends while they wait for their turn.
func makeKeys(ctx context.Context, signatureType string) (*i2p.Keys, error) {
	if t, err := i2p.ParseSigType(signatureType); err == nil && t >= i2p.SigRSA2048 && t <= i2p.SigRSA4096 {
		select {
		case slowKeys <- struct{}{}:
			defer func() { <-slowKeys }()
		case <-ctx.Done():
			return nil, sam.Refusef(sam.ResultI2PError, "SIGNATURE_TYPE=%.40s: too many clients want such keys; try again, or use 7 (Ed25519)", signatureType)
		}
	}
	return sam.MakeKeys(signatureType)
}

// onDestGenerate makes keys, which the bridge does not keep.
func (c *conn) onDestGenerate() error {
	signatureType := c.Command.Value("SIGNATURE_TYPE")
	var keys *i2p.Keys
	var err error
	if here := c.whileConnected(func(ctx context.Context) { keys, err = makeKeys(ctx, signatureType) }); !here {
		return sam.ErrQuit
	}
	return c.send(func(b []byte) []byte { return sam.AppendDestReply(b, keys, err) })
}
