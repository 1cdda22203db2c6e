package guest

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/yamux"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/internal/quietlog"
)

// A ServerConfig configures a Server. Frontend and at least one role must be set.
type ServerConfig struct {
	// Frontend returns the settings shared by the frontends of all guests: Router, DontPublish and
	// ProbeOptions. It is called for each guest, since DontPublish may not have been detected yet.
	// An error means that guests cannot be accepted yet.
	Frontend func() (frontend.Config, error)
	// Name is the name of the frontend process, which its guests' frontends share.
	Name string
	// Member, Publisher and Refuge are the roles that guests may have: those of the router.
	Member, Publisher, Refuge bool
	// TLS is used by Serve. It must require client certificates and offer ALPN.
	TLS *tls.Config
	// BackendName returns the name in a backend's certificate. An error refuses the backend.
	BackendName func(*x509.Certificate) (string, error)
	// Backends are the names of the backends that may have guests; all if empty.
	Backends []string
	// MaxGuests limits the total number of guests; 1000 if 0. MaxPerBackend limits the guests of one
	// backend; MaxGuests if 0.
	MaxGuests, MaxPerBackend int
	// Grace is how long a guest is kept after its backend disconnects; 10 s if 0.
	Grace time.Duration
	// Logger is slog.Default if nil. Guests' Destinations appear at debug level only.
	Logger *slog.Logger
}

// Default values for a ServerConfig.
const (
	defaultMaxGuests = 1000
	// defaultGrace covers a reconnection, or the restart of a tunnel between the machines. A longer
	// period would keep the sessions of backends that are gone.
	defaultGrace = 10 * time.Second
)

func (c ServerConfig) withDefaults() (ServerConfig, error) {
	c.MaxGuests = cmp.Or(c.MaxGuests, defaultMaxGuests)
	c.Grace = cmp.Or(c.Grace, defaultGrace)
	c.MaxPerBackend = cmp.Or(c.MaxPerBackend, c.MaxGuests)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	switch {
	case c.Frontend == nil:
		return c, fmt.Errorf("%w: Frontend is not set: it selects the router to use", ErrConfig)
	case c.roles() == 0:
		return c, fmt.Errorf("%w: neither Member nor Publisher nor Refuge: set the roles of the router", ErrConfig)
	case c.MaxGuests < 0 || c.MaxPerBackend < 0 || c.Grace < 0:
		return c, fmt.Errorf("%w: MaxGuests %d, MaxPerBackend %d, Grace %v: none may be negative", ErrConfig, c.MaxGuests, c.MaxPerBackend, c.Grace)
	}
	return c, nil
}

func (c *ServerConfig) roles() roles { return rolesOf(c.Member, c.Publisher, c.Refuge) }

func rolesOf(member, publisher, refuge bool) (r roles) {
	for i, set := range []bool{member, publisher, refuge} {
		if set {
			r |= 1 << i
		}
	}
	return r
}

// A Server runs guests: frontends on its router for Destinations of other processes. It is safe for
// concurrent use.
type Server struct {
	cfg             ServerConfig
	log             *slog.Logger
	unauthenticated accept.Limiter // limits connections that are not authenticated yet

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	mu           sync.Mutex
	guests       map[key]*guest
	conns        []*backendConn // oldest first
	refusedCount uint64
	closed       bool
	running      sync.WaitGroup // guests and connections; no Add once closed
}

// NewServer returns a Server without guests. Errors match ErrConfig.
func NewServer(cfg ServerConfig) (*Server, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg, log: cfg.Logger.With("part", "guests"), guests: map[key]*guest{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

// Serve serves backends that connect to ln with TLS. When ctx is canceled or the Server is closed,
// it closes ln and returns nil.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	if s.cfg.TLS == nil || s.cfg.BackendName == nil || s.cfg.TLS.ClientAuth != tls.RequireAndVerifyClientCert || !slices.Contains(s.cfg.TLS.NextProtos, ALPN) {
		ln.Close()
		return fmt.Errorf("%w: Serve needs BackendName, and TLS with RequireAndVerifyClientCert and the protocol %q", ErrConfig, ALPN)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	return accept.Each(ctx, accept.WithRetry(ln, s.log), "accept backends with guests", s.accept)
}

// accept authenticates a connection and serves it.
func (s *Server) accept(ctx context.Context, nc net.Conn) {
	longhaul.Tune(nc)
	tlsConn := tls.Server(nc, s.cfg.TLS)
	backend, err := s.handshake(ctx, nc, tlsConn)
	if err != nil {
		nc.Close()
		s.countRefused()
		s.log.Debug("backend rejected", "addr", nc.RemoteAddr(), "err", err) // at debug level, since anyone can connect
		return
	}
	s.ServeConn(ctx, tlsConn, backend)
}

func (s *Server) handshake(ctx context.Context, nc net.Conn, tlsConn *tls.Conn) (backend string, err error) {
	s.unauthenticated.Add(nc)
	defer s.unauthenticated.Remove(nc)
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := tlsConn.HandshakeContext(ctx); err != nil {
		return "", err
	}
	state := tlsConn.ConnectionState()
	if state.NegotiatedProtocol != ALPN {
		return "", fmt.Errorf("client did not negotiate %s: this port is for guests, and the --sam ports are for backends of this Destination", ALPN)
	}
	return s.cfg.BackendName(state.PeerCertificates[0]) // the TLS configuration requires one
}

func (s *Server) countRefused() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusedCount++
}

// maxConns limits the connections of one backend. It allows for the live connection, and for broken
// connections that this side has not yet detected. A new connection beyond the limit closes the
// oldest.
const maxConns = 4

// A backendConn is a backend's connection, with a stream for each request.
type backendConn struct {
	server  *Server
	backend string
	session *yamux.Session
	streams sync.WaitGroup
}

// ServeConn serves the named backend until the connection closes, ctx is canceled or the Server is
// closed. The caller must have authenticated the backend.
func (s *Server) ServeConn(ctx context.Context, nc net.Conn, backend string) {
	defer nc.Close()
	if len(s.cfg.Backends) > 0 && !slices.Contains(s.cfg.Backends, backend) {
		s.countRefused()
		s.log.Warn("backend rejected: not in the list of backends that may have guests", "backend", backend)
		return
	}
	session, err := yamux.Server(nc, muxConfig())
	if err != nil {
		return // only muxConfig could be wrong
	}
	b := &backendConn{server: s, backend: backend, session: session}
	if !s.addConn(b) {
		session.Close()
		return
	}
	s.log.Info("guest backend connected", "backend", backend)
	stop := context.AfterFunc(ctx, func() { session.Close() })
	stopOnClose := context.AfterFunc(s.ctx, func() { session.Close() })
	b.serve()
	stop()
	stopOnClose()
	session.Close()
	b.streams.Wait()
	s.removeConn(b)
	s.log.Info("guest backend disconnected", "backend", backend)
}

func (s *Server) addConn(b *backendConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.running.Add(1)
	s.conns = append(s.conns, b)
	sameBackend := func(o *backendConn) bool { return o.backend == b.backend }
	if n := len(slices.DeleteFunc(slices.Clone(s.conns), func(o *backendConn) bool { return !sameBackend(o) })); n > maxConns {
		go s.conns[slices.IndexFunc(s.conns, sameBackend)].session.Close() // Close waits for the connection's reader
	}
	return true
}

func (s *Server) removeConn(b *backendConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns = slices.DeleteFunc(s.conns, func(o *backendConn) bool { return o == b })
	s.running.Done()
}

// serve accepts the backend's streams. Each guest uses three long-lived streams, plus further
// streams for short requests.
func (b *backendConn) serve() {
	maxStreams := 64 + 4*b.server.cfg.MaxPerBackend
	for {
		st, err := b.session.AcceptStream()
		if err != nil {
			return
		}
		if b.session.NumStreams() > maxStreams {
			st.Close()
			continue
		}
		b.streams.Go(func() { b.serveStream(stream{st}) })
	}
}

// serveStream serves one stream until it closes.
func (b *backendConn) serveStream(st stream) {
	defer st.Close()
	st.SetDeadline(time.Now().Add(handshakeTimeout))
	h, err := readHeader(st)
	if err == nil {
		err = b.dispatch(st, h)
	}
	if err != nil {
		b.refuse(st, err)
	}
}

func (b *backendConn) dispatch(st stream, h header) error {
	switch h.kind {
	case kindOpen:
		return b.open(st, h)
	case kindSAM:
		return b.serveSAM(st, h)
	case kindLookup:
		return b.lookup(st)
	}
	return refuse(resultRefused, "a backend may not open a stream of kind %d", h.kind)
}

func (b *backendConn) refuse(st stream, err error) {
	code, text := resultFailed, err.Error()
	if r, ok := err.(*Refusal); ok {
		code = r.code
	}
	b.server.log.Debug("stream refused", "backend", b.backend, "err", err)
	_, _ = st.Write(appendReply(nil, code, text)) // fails only if the stream is closed
}

// acceptStream sends a positive reply and removes the deadline of the request.
func (b *backendConn) acceptStream(st stream, text []byte) error {
	_, err := st.Write(appendReply(nil, resultOK, string(text)))
	st.SetDeadline(time.Time{})
	return err
}

// serveSAM lets the guest's frontend serve SAM on the stream.
func (b *backendConn) serveSAM(st stream, h header) error {
	g := b.server.find(b.key(h))
	switch {
	case g == nil:
		return refuse(resultUnknown, "no such guest: open it first")
	case g.roles&(roleMember|roleRefuge) == 0:
		return refuse(resultRefused, "%v", frontend.ErrPublisherOnly)
	}
	if err := b.acceptStream(st, nil); err != nil {
		return nil
	}
	return g.frontend.ServeSAM(st)
}

// key returns the key of the guest in h. A backend cannot name another backend's guests.
func (b *backendConn) key(h header) key { return key{b.backend, h.instance, h.id} }

// dial opens a stream to the backend, over which the guest's frontend reaches its balancer.
func (b *backendConn) dial(k key) (net.Conn, error) {
	st, err := b.session.OpenStream()
	if err != nil {
		return nil, fmt.Errorf("open stream to backend %s: %w", b.backend, err)
	}
	if _, err := st.Write(header{kind: kindControl, id: k.id, instance: k.instance}.append(nil)); err != nil {
		st.Close()
		return nil, fmt.Errorf("open stream to backend %s: %w", b.backend, err)
	}
	return stream{st}, nil
}

// A key identifies a guest. The backend's name is the one in its certificate.
type key struct {
	backend  string
	instance instance
	id       uint32
}

// A guest is a frontend that runs on behalf of a backend.
type guest struct {
	key
	roles    roles
	frontend *frontend.Frontend
	stop     context.CancelFunc
	refusals chan error    // the router's refusals, for the backend
	done     chan struct{} // closed when the frontend has stopped

	// Guarded by Server.mu.
	conn       *backendConn // nil while the backend is disconnected
	graceTimer *time.Timer  // runs while conn is nil
	stopping   bool
}

// errBackendGone means that the guest's backend is not connected.
var errBackendGone = errors.New("the backend is not connected")

// open runs a guest until the backend or the frontend stops it. The stream carries the router's
// refusals to the backend.
func (b *backendConn) open(st stream, h header) error {
	g, err := b.server.findOrStart(b, h)
	if err != nil {
		return err
	}
	if b.acceptStream(st, nil) != nil {
		b.server.detach(g, b)
		return nil
	}
	defer g.watch(st)()
	var closing [1]byte
	if n, _ := st.Read(closing[:]); n == 0 {
		b.server.detach(g, b)
		return nil
	}
	b.server.stopGuest(g)
	<-g.done // wait, since closing the stream signals that the router's session is closed
	return nil
}

// findOrStart returns the guest of h: a new one, or one that is waiting for its backend to
// reconnect.
func (s *Server) findOrStart(b *backendConn, h header) (*guest, error) {
	if disallowed := h.roles &^ s.cfg.roles(); disallowed != 0 {
		return nil, refuse(resultRefused, "this frontend's router is a %v, and accepts no guest that is a %v", s.cfg.roles(), disallowed)
	}
	for {
		g, wait, err := s.tryStart(b, h)
		if wait == nil {
			return g, err
		}
		select {
		case <-wait:
		case <-s.ctx.Done():
			return nil, refuse(resultFailed, "the frontend is shutting down")
		}
	}
}

// tryStart starts or reattaches the guest of h. If another guest must stop first, it returns a
// channel to wait on instead.
func (s *Server) tryStart(b *backendConn, h header) (_ *guest, wait <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, nil, refuse(resultFailed, "the frontend is shutting down")
	}
	k := b.key(h)
	if old := s.guests[k]; old != nil && old.stopping {
		return nil, old.done, nil
	} else if old != nil {
		return old, nil, s.reattachLocked(old, b, h)
	}
	if stale := s.stopStaleLocked(k); stale != nil {
		return nil, stale.done, nil
	}
	if err := s.checkQuotaLocked(k.backend); err != nil {
		s.refusedCount++
		return nil, nil, err
	}
	g, err := s.startLocked(b, h)
	return g, nil, err
}

// reattachLocked returns g to its backend, which has reconnected.
func (s *Server) reattachLocked(g *guest, b *backendConn, h header) error {
	if g.roles != h.roles {
		return refuse(resultFailed, "the guest is a %v: close it first", g.roles)
	}
	if g.graceTimer != nil {
		g.graceTimer.Stop()
	}
	g.conn = b
	return nil
}

// stopStaleLocked stops the guests that belong to an earlier process of k's backend. It returns a
// stale guest that is still running, if any. The caller must wait for that guest, since it may hold
// a session for the same Destination, and a router allows only one such session.
func (s *Server) stopStaleLocked(k key) (stale *guest) {
	for other, g := range s.guests {
		if other.backend == k.backend && other.instance != k.instance && g.conn == nil {
			s.stopGuestLocked(g)
			stale = g
		}
	}
	return stale
}

func (s *Server) checkQuotaLocked(backend string) error {
	backendGuests := 0
	for k := range s.guests {
		if k.backend == backend {
			backendGuests++
		}
	}
	switch {
	case len(s.guests) >= s.cfg.MaxGuests:
		return refuse(resultQuota, "the frontend has %d guests, its maximum: see its --guests-max", len(s.guests))
	case backendGuests >= s.cfg.MaxPerBackend:
		return refuse(resultQuota, "the frontend has %d guests of backend %s, its maximum for one backend: see its --guests-per-backend", backendGuests, backend)
	}
	return nil
}

// watch sends the router's refusals to the backend, and closes st when the guest has stopped. It
// runs until stop is called.
func (g *guest) watch(st stream) (stop func()) {
	stopped := make(chan struct{})
	var group sync.WaitGroup
	group.Go(func() {
		for {
			select {
			case err := <-g.refusals:
				_, _ = st.Write(appendReply(nil, resultRefused, err.Error()))
			case <-g.done:
				st.Close()
				return
			case <-stopped:
				return
			}
		}
	})
	return func() {
		close(stopped)
		group.Wait()
	}
}

// startLocked starts a new guest.
func (s *Server) startLocked(b *backendConn, h header) (*guest, error) {
	g := &guest{key: b.key(h), roles: h.roles, conn: b, refusals: make(chan error, 1), done: make(chan struct{})}
	cfg, err := s.cfg.Frontend()
	if err != nil {
		return nil, err
	}
	cfg.Name = s.cfg.Name
	cfg.Dir = ""
	cfg.SAM = nil
	cfg.SAMTLS = nil
	cfg.BackendName = nil
	cfg.Member = h.roles&roleMember != 0
	cfg.Publisher = h.roles&rolePublisher != 0
	cfg.Refuge = h.roles&roleRefuge != 0
	cfg.Control = frontend.ControlConfig{
		Balancers: []string{"backend-" + b.backend},
		Dial:      func(context.Context, string) (net.Conn, error) { return s.dial(g) },
	}
	cfg.Refused = g.reportRefusal
	cfg.Logger = quietlog.New(s.cfg.Logger).With("guest", h.id, "backend", b.backend)
	g.frontend, err = frontend.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("create frontend for guest: %w", err)
	}
	ctx, stop := context.WithCancel(s.ctx)
	g.stop = stop
	s.guests[g.key] = g
	s.running.Go(func() { s.run(ctx, g) })
	return g, nil
}

// reportRefusal queues a refusal for the backend, unless one is queued already.
func (g *guest) reportRefusal(err error) {
	select {
	case g.refusals <- err:
	default:
	}
}

func (s *Server) run(ctx context.Context, g *guest) {
	defer g.stop()
	if err := g.frontend.Run(ctx); err != nil {
		s.log.Warn("guest frontend failed", "backend", g.backend, "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if g.graceTimer != nil {
		g.graceTimer.Stop()
	}
	delete(s.guests, g.key)
	close(g.done)
}

// dial connects a guest's frontend to its balancer, which is in the backend's process.
func (s *Server) dial(g *guest) (net.Conn, error) {
	s.mu.Lock()
	b := g.conn
	s.mu.Unlock()
	if b == nil {
		return nil, errBackendGone
	}
	return b.dial(g.key)
}

// find returns the guest, or nil if there is none.
func (s *Server) find(k key) *guest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.guests[k]
}

// detach records that b's stream for g has closed. The guest then waits for its backend, unless the
// backend has already reconnected.
func (s *Server) detach(g *guest, b *backendConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g.conn != b || g.stopping {
		return
	}
	g.conn = nil
	g.graceTimer = time.AfterFunc(s.cfg.Grace, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if g.conn == nil {
			s.stopGuestLocked(g)
		}
	})
}

func (s *Server) stopGuest(g *guest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopGuestLocked(g)
}

func (s *Server) stopGuestLocked(g *guest) {
	g.stopping = true
	g.stop()
}

// Status is a snapshot of a Server.
type Status struct {
	// Guests counts all guests. Lingering counts the guests whose backend is not connected.
	Guests, Lingering int
	// Backends holds the number of guests of each backend that is connected or has guests.
	Backends map[string]int
	// Refused counts refused connections and guests.
	Refused uint64
}

// Status returns a snapshot.
func (s *Server) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	status := Status{Guests: len(s.guests), Backends: map[string]int{}, Refused: s.refusedCount}
	for _, b := range s.conns {
		status.Backends[b.backend] += 0
	}
	for k, g := range s.guests {
		status.Backends[k.backend]++
		if g.conn == nil {
			status.Lingering++
		}
	}
	return status
}

// Close stops all guests, closes all connections, and waits for them to finish.
func (s *Server) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel()
	s.running.Wait()
	return nil
}
