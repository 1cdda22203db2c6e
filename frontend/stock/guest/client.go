package guest

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/yamux"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/retry"
)

// A ClientConfig specifies how to reach a frontend process that accepts guests.
type ClientConfig struct {
	// Name is the frontend's name, for messages.
	Name string
	// Dial connects to the frontend's guest port.
	Dial func(ctx context.Context) (net.Conn, error)
	// TLS secures the connection, with a client certificate. It must verify that the peer is that
	// frontend. Without TLS, Dial must return a secured connection.
	TLS *tls.Config
	// Logger is slog.Default if nil.
	Logger *slog.Logger
}

// Delays between attempts. The first is short, since a frontend restarts quickly. The delay after a
// refusal is long, since an operator must fix its cause.
const (
	minRetryDelay     = 100 * time.Millisecond
	maxRetryDelay     = 5 * time.Second
	refusedRetryDelay = 30 * time.Second
)

// errNotConnected is the reason reported before the first connection.
var errNotConnected = errors.New("not connected yet")

// A Client holds one connection to a frontend process for all its guests there, and reconnects when
// the connection is lost. It is safe for concurrent use.
type Client struct {
	cfg      ClientConfig
	log      *slog.Logger
	instance instance

	mu      sync.Mutex
	guests  map[uint32]*Guest // the guests whose Run is in progress
	lastID  uint32            // the ID of the newest guest
	session *yamux.Session    // nil while there is no connection
	reason  error             // why there is no connection
	changed chan struct{}     // closed and replaced when session or reason is set
}

// NewClient returns a Client that is idle until Run is called. Errors match ErrConfig.
func NewClient(cfg ClientConfig) (*Client, error) {
	if cfg.Dial == nil {
		return nil, fmt.Errorf("%w: Dial is not set: set it to a function that connects to the frontend", ErrConfig)
	}
	c := &Client{cfg: cfg, guests: map[uint32]*Guest{}, reason: errNotConnected, changed: make(chan struct{})}
	if cfg.TLS != nil {
		c.cfg.TLS = cfg.TLS.Clone()
		c.cfg.TLS.NextProtos = []string{ALPN}
	}
	c.log = cmp.Or(cfg.Logger, slog.Default()).With("part", "guests", "frontend", cfg.Name)
	_, _ = rand.Read(c.instance[:]) // it never fails
	return c, nil
}

// Run maintains the connection until ctx is canceled. Stop the guests first, so that their
// frontends stop immediately rather than after ServerConfig.Grace.
func (c *Client) Run(ctx context.Context) {
	lastError := ""
	backoff := retry.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for ctx.Err() == nil {
		connected, err := c.connect(ctx)
		if ctx.Err() != nil {
			break
		}
		if connected {
			backoff.Reset()
			lastError = ""
		}
		if text := err.Error(); text != lastError {
			c.log.Warn("frontend unavailable; retrying", "err", err)
			lastError = text
		}
		c.set(nil, err)
		retry.Sleep(ctx, retry.Jitter(backoff.Next()))
	}
	c.set(nil, net.ErrClosed)
}

// connect serves one connection until it closes.
func (c *Client) connect(ctx context.Context) (connected bool, err error) {
	conn, err := c.dial(ctx)
	if err != nil {
		return false, err
	}
	session, err := yamux.Client(conn, muxConfig())
	if err != nil {
		conn.Close()
		return false, err // only muxConfig could be wrong
	}
	defer context.AfterFunc(ctx, func() { session.Close() })()
	// A server that refuses this backend closes the connection, so a reply means that it was
	// accepted.
	if _, err := session.Ping(); err != nil {
		session.Close()
		return false, fmt.Errorf("the frontend refused this backend, or has stopped: %w", err)
	}
	c.log.Info("frontend connected")
	c.set(session, nil)
	c.serve(ctx, session)
	return true, errLost
}

// errLost means that an established connection was lost.
var errLost = errors.New("connection lost")

func (c *Client) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	raw, err := c.cfg.Dial(ctx)
	if err != nil || c.cfg.TLS == nil {
		return raw, err
	}
	conn := tls.Client(raw, c.cfg.TLS)
	if err = conn.HandshakeContext(ctx); err == nil && conn.ConnectionState().NegotiatedProtocol != ALPN {
		err = errOtherPort
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

// errOtherPort means that the frontend responded, but the port is not its guest port.
var errOtherPort = errors.New("this port of the frontend is not for guests: use the port of its --guests")

// set records the connection, or why there is none.
func (c *Client) set(session *yamux.Session, reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.session = session
	c.reason = reason
	close(c.changed)
	c.changed = make(chan struct{})
}

// state returns the connection, or why there is none. The result is valid until changed is closed.
func (c *Client) state() (session *yamux.Session, changed <-chan struct{}, reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.session, c.changed, c.reason
}

// serve accepts the streams over which the guests' frontends reach their balancers.
func (c *Client) serve(ctx context.Context, session *yamux.Session) {
	var group sync.WaitGroup
	defer group.Wait()
	defer session.Close()
	for {
		st, err := session.AcceptStream()
		if err != nil {
			return
		}
		group.Go(func() { c.control(ctx, stream{st}) })
	}
}

// control connects a guest's frontend to its balancer over st.
func (c *Client) control(ctx context.Context, st stream) {
	if err := c.tryControl(ctx, st); err != nil {
		c.log.Debug("cannot connect guest to its balancer", "err", err)
		st.Close()
	}
}

func (c *Client) tryControl(ctx context.Context, st stream) error {
	st.SetDeadline(time.Now().Add(handshakeTimeout))
	h, err := readHeader(st)
	if err != nil {
		return err
	}
	if h.kind != kindControl || h.instance != c.instance {
		return errHeader
	}
	c.mu.Lock()
	g := c.guests[h.id]
	c.mu.Unlock()
	if g == nil {
		return errGuestStopped
	}
	st.SetDeadline(time.Time{})
	return g.cfg.Control(ctx, st)
}

// Connected reports whether there is a connection.
func (c *Client) Connected() bool {
	session, _, _ := c.state()
	return session != nil
}

// A ClientStatus is a snapshot of a Client.
type ClientStatus struct {
	// Name is the frontend's name.
	Name string
	// Connected reports whether there is a connection. If not, Error is the reason.
	Connected bool
	Error     error
	// Guests counts the running guests, and Open those that the frontend has accepted.
	Guests, Open int
}

// Status returns a snapshot.
func (c *Client) Status() ClientStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := ClientStatus{Name: c.cfg.Name, Connected: c.session != nil, Error: c.reason, Guests: len(c.guests)}
	for _, g := range c.guests {
		if g.session != nil {
			s.Open++
		}
	}
	return s
}

// request opens a stream, sends the header h followed by body, and reads the reply. It fails after
// timeout, or when ctx is canceled.
func (c *Client) request(ctx context.Context, session *yamux.Session, h header, body []byte, timeout time.Duration) (stream, []byte, error) {
	opened, err := session.OpenStream()
	if err != nil {
		return stream{}, nil, fmt.Errorf("frontend %s: %w", c.cfg.Name, err)
	}
	st := stream{opened}
	stop := context.AfterFunc(ctx, func() { st.Close() })
	st.SetDeadline(time.Now().Add(timeout))
	h.instance = c.instance
	var text []byte
	if _, err = st.Write(append(h.append(nil), body...)); err == nil {
		text, err = readReply(st)
	}
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		st.Close()
		return stream{}, nil, fmt.Errorf("frontend %s: %w", c.cfg.Name, err)
	}
	st.SetDeadline(time.Time{})
	return st, text, nil
}

// A Config configures a Guest. Control and at least one role must be set.
type Config struct {
	// Member, Publisher and Refuge are the roles of its frontend, as in frontend.Config.
	Member, Publisher, Refuge bool
	// Control serves a connection from the frontend with the balancer's control service, which runs
	// in this process, and closes it when done. If Control returns an error, the caller closes it.
	Control func(ctx context.Context, conn net.Conn) error
	// Refused, if set, is called when the frontend or its router refuses the guest for a reason that
	// the operator must fix. The guest still retries after about half a minute.
	Refused func(error)
}

// A Guest is the frontend of one Destination in another process. It is safe for concurrent use
// before, during and after Run.
type Guest struct {
	client *Client
	cfg    Config
	id     uint32

	// Guarded by Client.mu.
	session *yamux.Session // the connection on which the frontend accepted the guest, or nil
	reason  error          // why the frontend has not accepted the guest although there is a connection
	stopped bool
	changed chan struct{} // closed and replaced when one of these fields is set
}

// NewGuest returns a Guest that is idle until Run is called.
func (c *Client) NewGuest(cfg Config) *Guest {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastID++
	return &Guest{client: c, cfg: cfg, id: c.lastID, reason: errNotConnected, changed: make(chan struct{})}
}

// Run keeps the guest open at the frontend until ctx is canceled. It then returns nil once the
// frontend has closed the guest's session, or after 3 s. It retries while the frontend is
// unreachable or refuses the guest. Run must be called only once.
func (g *Guest) Run(ctx context.Context) error {
	c := g.client
	c.mu.Lock()
	c.guests[g.id] = g
	c.mu.Unlock()
	defer g.remove()
	backoff := retry.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for ctx.Err() == nil {
		session, changed, _ := c.state()
		if session == nil || session.IsClosed() {
			await(ctx, changed)
			backoff.Reset()
			continue
		}
		opened, err := g.serveOnce(ctx, session)
		g.set(nil, err)
		if opened {
			backoff.Reset()
		}
		wait := backoff.Next()
		switch {
		case ctx.Err() != nil || session.IsClosed():
			continue
		case opened:
		case errors.Is(err, ErrRefused) || errors.Is(err, ErrQuota):
			wait = refusedRetryDelay
			g.notifyRefused(err)
		}
		c.log.Warn("guest not open at the frontend; retrying", "err", err)
		awaitFor(ctx, changed, retry.Jitter(wait))
	}
	return nil
}

func (g *Guest) notifyRefused(err error) {
	if g.cfg.Refused != nil {
		g.cfg.Refused(err)
	}
}

// await waits until changed is closed or ctx is canceled.
func await(ctx context.Context, changed <-chan struct{}) {
	select {
	case <-changed:
	case <-ctx.Done():
	}
}

// awaitFor is like await, with a timeout.
func awaitFor(ctx context.Context, changed <-chan struct{}, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	await(ctx, changed)
}

func (g *Guest) remove() {
	g.client.mu.Lock()
	defer g.client.mu.Unlock()
	delete(g.client.guests, g.id)
	g.session = nil
	g.stopped = true
	g.notifyLocked()
}

func (g *Guest) set(session *yamux.Session, reason error) {
	g.client.mu.Lock()
	defer g.client.mu.Unlock()
	g.session = session
	g.reason = reason
	g.notifyLocked()
}

func (g *Guest) notifyLocked() {
	close(g.changed)
	g.changed = make(chan struct{})
}

// errGuestStopped means that the frontend stopped the guest, or that the connection was lost.
var errGuestStopped = errors.New("the frontend has stopped the guest")

// serveOnce opens the guest, and returns when ctx is canceled or the guest's stream closes.
func (g *Guest) serveOnce(ctx context.Context, session *yamux.Session) (opened bool, err error) {
	h := header{kind: kindOpen, roles: rolesOf(g.cfg.Member, g.cfg.Publisher, g.cfg.Refuge), id: g.id}
	st, _, err := g.client.request(ctx, session, h, nil, openTimeout)
	if err != nil {
		return false, err
	}
	defer st.Close()
	g.set(session, nil)
	defer context.AfterFunc(ctx, func() { // one byte asks the frontend to stop the guest
		st.SetDeadline(time.Now().Add(closeTimeout))
		_, _ = st.Write([]byte{0})
	})()
	for {
		_, err := readReply(st)
		var refusal *Refusal
		if !errors.As(err, &refusal) {
			return true, errGuestStopped
		}
		g.set(session, refusal)
		g.notifyRefused(fmt.Errorf("frontend %s: %w", g.client.cfg.Name, refusal))
	}
}

// closeTimeout is how long a frontend may take to close a guest's session.
const closeTimeout = 3 * time.Second

// openTimeout limits the wait for the reply to a new guest. The router may first have to close an
// earlier session of the Destination.
const openTimeout = 30 * time.Second

func (g *Guest) state() (session *yamux.Session, changed <-chan struct{}, stopped bool, reason error) {
	c := g.client
	c.mu.Lock()
	defer c.mu.Unlock()
	return g.session, g.changed, g.stopped, cmp.Or(c.reason, g.reason)
}

// Open reports whether the frontend has accepted the guest. The error explains why the guest has
// not been accepted, or is the router's last refusal.
func (g *Guest) Open() (bool, error) {
	session, _, _, reason := g.state()
	return session != nil, reason
}

// Status returns this process's view of the guest's frontend: its roles and, in RouterError, why it
// cannot serve.
func (g *Guest) Status() frontend.Status {
	s := frontend.Status{
		Name:      g.client.cfg.Name,
		Mode:      frontend.ModeI2CP,
		Member:    g.cfg.Member || g.cfg.Refuge,
		Publisher: g.cfg.Publisher,
		Refuge:    g.cfg.Refuge,
	}
	if _, reason := g.Open(); reason != nil {
		s.RouterError = reason.Error()
	}
	return s
}

// attachTimeout is how long DialSAM waits for the frontend to accept the guest.
const attachTimeout = 5 * time.Second

// DialSAM returns a connection to the SAM server of the guest's frontend, for a backend to attach
// to. It fails with frontend.ErrPublisherOnly, or with net.ErrClosed once Run has returned. If the
// frontend does not accept the guest within 5 s, the error explains why.
func (g *Guest) DialSAM(ctx context.Context) (net.Conn, error) {
	if !g.cfg.Member && !g.cfg.Refuge {
		return nil, fmt.Errorf("frontend %s: %w", g.client.cfg.Name, frontend.ErrPublisherOnly)
	}
	session, err := g.awaitOpen(ctx)
	if err != nil {
		return nil, fmt.Errorf("frontend %s: %w", g.client.cfg.Name, err)
	}
	st, _, err := g.client.request(ctx, session, header{kind: kindSAM, id: g.id}, nil, handshakeTimeout)
	if err != nil {
		return nil, err
	}
	return st, nil
}

// awaitOpen waits until the frontend has accepted the guest.
func (g *Guest) awaitOpen(ctx context.Context) (*yamux.Session, error) {
	timer := time.NewTimer(attachTimeout)
	defer timer.Stop()
	for {
		session, changed, stopped, reason := g.state()
		switch {
		case session != nil:
			return session, nil
		case stopped:
			return nil, net.ErrClosed
		}
		select {
		case <-changed:
		case <-timer.C:
			return nil, reason
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
