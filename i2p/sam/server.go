package sam

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/internal/coalesce"
	"github.com/onelease/onelease/internal/lru"
)

// A Router is what a Server needs of the network: one I2CP session, or the encrypted sessions of an owner.
type Router interface {
	// Destination returns the hosted Destination; false means that the router is down, so that no
	// session may begin. The Router then calls Server.RouterUp when the router is back.
	Destination() (i2p.Destination, bool)
	// Send hands a packet to the router. It must not block, or retain p.Data. An error means that
	// the packet was refused; it may wrap a Result. If p.ID is not 0 and Send succeeds, the Router
	// reports the packet's status to Server.Status.
	Send(p Packet) error
	// Lookup resolves a b32 address or a host name. An error may wrap a Result: ResultKeyNotFound
	// if there is no such name. Lookup must return when ctx is canceled, or the connection cannot
	// close.
	Lookup(ctx context.Context, name string) (i2p.Destination, error)
}

// A ServerConfig configures a Server. Only Router must be set.
type ServerConfig struct {
	Router Router
	// Logger gets warnings and errors. It defaults to slog.Default().
	Logger *slog.Logger
	// QueueLimit is how many bytes may wait for one backend; further packets are dropped and
	// counted. Default 4 MiB: about a second of a fast router.
	QueueLimit int
	// WriteTimeout closes the connection of a backend that reads nothing for this long. Default 10
	// s.
	WriteTimeout time.Duration
	// HelloTimeout is how long a client may take for HELLO, and again for the next command.
	// Default 1 min.
	HelloTimeout time.Duration
	// MaxConns limits concurrent connections. Default 256.
	MaxConns int
	// Name is the frontend's name. Named backends rank frontends by it, so that all make the same
	// choice. If it is empty, each backend uses its own name for the frontend.
	Name string
	// BackendName, if set, returns the only name that the backend on a connection may use. An empty
	// result allows any name.
	BackendName func(net.Conn) (string, error)
	// Refuge marks a standby router, for peers that reach no other. Sessions with SEND_DRAIN are
	// notified, since nothing new should be sent through it.
	Refuge bool
	// Changed, if set, is called after a session has opened or closed, or has set its weight or
	// health. It must neither block nor call the Server.
	Changed func()
}

func (c ServerConfig) withDefaults() ServerConfig {
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Changed == nil {
		c.Changed = func() {}
	}
	c.QueueLimit = defaultTo(c.QueueLimit, 4<<20)
	c.WriteTimeout = defaultTo(c.WriteTimeout, 10*time.Second)
	c.HelloTimeout = defaultTo(c.HelloTimeout, time.Minute)
	c.MaxConns = defaultTo(c.MaxConns, 256)
	return c
}

func defaultTo[T int | time.Duration](v, fallback T) T {
	if v == 0 {
		return fallback
	}
	return v
}

// A Server lets backends attach to the Destination of its Router. It is safe for concurrent use.
type Server struct {
	cfg    ServerConfig
	log    *slog.Logger
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	// live holds the sessions that receive packets. add and remove replace the whole table, so that
	// Deliver needs no lock.
	live      atomic.Pointer[sessionTable]
	ids       atomic.Pointer[affinity.IDs] // nil: no backend has a name
	pending   statusRing
	pings     pingTable
	syns      synOwners
	exchanges exchangeTable
	creates   pendingCreates
	stats     counters
	started   time.Time
	published atomic.Uint32 // see SetPublished; 0: not known

	mu       sync.Mutex
	conns    map[*conn]struct{}
	sessions map[string]*session // by ID
	draining bool                // see SetDraining
	serving  sync.WaitGroup      // Add must not be called after ctx is canceled
}

// NewServer returns a Server without connections.
func NewServer(cfg ServerConfig) *Server {
	cfg = cfg.withDefaults()
	s := &Server{
		cfg:      cfg,
		log:      cfg.Logger.With("part", "sam"),
		conns:    make(map[*conn]struct{}),
		sessions: make(map[string]*session),
		started:  time.Now(),
		creates:  pendingCreates{conns: make(map[*conn]struct{})},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.syns.recent = lru.Cache[uint32, synOwner]{Size: synCacheSize, MaxAge: synLifetime}
	s.exchanges.recent.Size = exchangeCacheSize
	s.live.Store(new(sessionTable))
	return s
}

// Serve serves the connections of ln until ctx is canceled or the Server is closed. It then closes
// ln and the connections, and returns nil.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	return accept.Each(ctx, accept.WithRetry(ln, s.log), "accept SAM clients", s.serve)
}

// ServeConn serves one connection until it or the Server is closed, and then closes it.
func (s *Server) ServeConn(nc net.Conn) { s.serve(s.ctx, nc) }

func (s *Server) serve(ctx context.Context, nc net.Conn) {
	c := newConn(s, nc)
	if err := s.addConn(c); err != nil {
		c.sendCloseReason(err)
	}
	stop := context.AfterFunc(ctx, func() { c.closeWith("the server is shutting down; use another") })
	c.run(ctx)
	stop()
	s.removeConn(c)
}

func (s *Server) addConn(c *conn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.conns) >= s.cfg.MaxConns {
		return Refusef(ResultI2PError, "all %d connections are taken; close some", s.cfg.MaxConns)
	}
	if s.ctx.Err() != nil {
		return Refusef(ResultI2PError, "the server is shutting down; use another")
	}
	s.conns[c] = struct{}{}
	s.serving.Add(1)
	return nil
}

func (s *Server) removeConn(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.conns[c]; ok {
		delete(s.conns, c)
		s.serving.Done()
	}
}

// Close closes all sessions and connections, and waits for them.
func (s *Server) Close() error {
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	s.serving.Wait()
	return nil
}

// flushTimeout limits the time for writing the last reply to a client.
const flushTimeout = time.Second

// A conn is one client's control connection. Its fields belong to the goroutine in run, except
// w, to which any goroutine may append.
//
// It shuts down in this order: its session stops receiving packets, lookups finish (their replies
// need w), the last reply is sent, and the connection is closed.
type conn struct {
	Control
	s           *Server
	w           *coalesce.Writer
	timeout     atomic.Int64 // write timeout, as a time.Duration
	lastReplyMu sync.Mutex   // held by sendLastReply
	closing     atomic.Bool  // the last reply is queued, so run stops reading

	ctx         context.Context // canceled when run returns
	cancel      context.CancelFunc
	lookupSlots chan struct{} // has an element for each running lookup

	dests      destCache
	gotCommand bool // a command has been received after HELLO
	session    *session
	// pendingCreate is the SESSION CREATE that waits for the Router, or nil.
	pendingCreate *Command
}

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{s: s, Control: Control{Conn: nc}, lookupSlots: make(chan struct{}, maxLookups)}
	c.Reader = NewReader(activityReader{c})
	c.timeout.Store(int64(s.cfg.WriteTimeout))
	c.w = coalesce.New(connWriter{c}, s.cfg.QueueLimit)
	return c
}

// run serves the connection until it is done, and closes it.
func (c *conn) run(ctx context.Context) {
	c.ctx, c.cancel = context.WithCancel(ctx)
	c.Conn.SetReadDeadline(time.Now().Add(c.s.cfg.HelloTimeout))
	c.shutdown(c.sendCloseReason(c.Serve(c)))
}

// Next stops the read loop once the last reply is queued.
func (c *conn) Next() error {
	if c.closing.Load() {
		return ErrQuit
	}
	return nil
}

// Handle runs a command.
func (c *conn) Handle() error {
	if c.Greeted && !c.gotCommand {
		c.gotCommand = true
		c.Conn.SetReadDeadline(time.Time{})
	}
	if h := handlers[c.Command.Kind]; h != nil {
		return h(c)
	}
	return Refusef(ResultI2PError, "command %.20q %.20q is not served here; packets go by RAW SEND", c.Command.Verb, c.Command.Action)
}

// TimedOut retries the pending SESSION CREATE, or closes a connection that has sent no command.
func (c *conn) TimedOut() error {
	switch {
	case c.closing.Load():
		return ErrQuit
	case c.pendingCreate != nil:
		return c.retryCreate()
	}
	return Refusef(ResultI2PError, "no command in %v", c.s.cfg.HelloTimeout)
}

// sendCloseReason sends the client the reason why its connection is closing, unless a reason was
// already sent or the client closed the connection. It reports whether the client has been sent a
// reason.
func (c *conn) sendCloseReason(err error) bool {
	if c.closing.Load() {
		return true
	}
	kind, ok := c.LastReply(err)
	if ok {
		c.sendLastReply(kind, err)
	}
	return ok
}

// sendLastReply sends the client the reason why the connection is closing, at most once. closing is
// set only after the reply is queued, since run then stops.
func (c *conn) sendLastReply(kind Kind, err error) {
	c.lastReplyMu.Lock()
	defer c.lastReplyMu.Unlock()
	if !c.closing.Load() {
		c.reply(kind, err)
		c.closing.Store(true)
	}
}

// closeWith sends the client the reason for closing the connection, and makes run stop. Any
// goroutine may call it.
func (c *conn) closeWith(reason string) {
	c.sendLastReply(KindSessionStatus, Refusef(ResultI2PError, "%s", reason))
	c.Conn.SetReadDeadline(time.Unix(1, 0))
}

// reply sends the result of err.
func (c *conn) reply(kind Kind, err error) {
	c.w.Append(func(b []byte) []byte { return AppendReply(b, kind, err) })
}

func (c *conn) shutdown(linger bool) {
	c.cancel()
	if c.pendingCreate != nil {
		c.s.creates.remove(c)
	}
	if c.session != nil {
		c.s.remove(c.session)
		c.s.pending.forget(c)
	}
	for range maxLookups {
		c.lookupSlots <- struct{}{} // waits for running lookups, and prevents new ones
	}
	c.timeout.Store(int64(flushTimeout))
	c.Conn.SetWriteDeadline(time.Now().Add(flushTimeout))
	c.w.Close()
	if linger {
		c.Linger()
	}
	c.Conn.Close()
}

// A connWriter limits the time of each write. It closes a connection that cannot be written to,
// since the reader would not notice.
type connWriter struct{ c *conn }

func (w connWriter) Write(b []byte) (int, error) {
	w.c.Conn.SetWriteDeadline(time.Now().Add(time.Duration(w.c.timeout.Load())))
	n, err := w.c.Conn.Write(b)
	if err != nil {
		w.c.Conn.Close()
	}
	return n, err
}

var _ io.Writer = connWriter{}

// handlers maps commands to their handlers. An error from a handler closes the connection.
var handlers = [kindCount]func(*conn) error{
	KindHello:         (*conn).onHello,
	KindSessionCreate: (*conn).onSessionCreate,
	KindSessionWeight: (*conn).onSessionWeight,
	KindSessionHeard:  (*conn).onSessionHeard,
	KindSessionBegan:  (*conn).onSessionBegan,
	KindSessionPeer:   (*conn).onSessionPeer,
	KindRawSend:       (*conn).onRawSend,
	KindNamingLookup:  (*conn).onNamingLookup,
	KindDestGenerate:  (*conn).onDestGenerate,
	KindPing:          (*conn).onPing,
	KindPong:          func(*conn) error { return nil },
	KindQuit:          func(*conn) error { return ErrQuit },
	KindStop:          func(*conn) error { return ErrQuit },
	KindExit:          func(*conn) error { return ErrQuit },
	KindHelp:          (*conn).onHelp,
}

func (c *conn) onHello() error {
	minor, err := c.Negotiate()
	if err != nil {
		return err
	}
	c.Greeted = true
	c.Minor = minor
	c.w.Append(func(b []byte) []byte { return AppendHello(b, minor) })
	return nil
}

// onHelp replies to HELP, with or without a verb.
func (c *conn) onHelp() error {
	c.w.Append(func(b []byte) []byte { return AppendHelp(b, ByFrontend, c.HelpTopic()) })
	return nil
}

func (c *conn) onPing() error {
	c.w.Append(func(b []byte) []byte { return AppendText(b, KindPong, c.Command.Text) })
	if c.session != nil && c.session.wantsDrain {
		c.s.sendDrainState(c.session)
	}
	return nil
}

// onDestGenerate generates keys for any client. The server itself does not use them.
func (c *conn) onDestGenerate() error {
	keys, err := MakeKeys(c.Command.Value("SIGNATURE_TYPE"))
	c.w.Append(func(b []byte) []byte { return AppendDestReply(b, keys, err) })
	return nil
}
