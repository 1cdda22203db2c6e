package sambridge

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/accept"
)

// ErrConfig is wrapped by the errors of New; the message names the field.
var ErrConfig = errors.New("SAM bridge configuration")

// A Config configures a Bridge. Hosting or Site, and at least one listener, must be set.
type Config struct {
	// Hosting serves the Destinations of sessions. It outlives the Bridge.
	Hosting *onelease.Hosting
	// Site is set instead of Hosting for a bridge that is a service of a site.
	Site *Site
	// Listeners are the control sockets, conventionally on port 7656. Run closes them when it
	// returns. A listener that is not bound to the loopback needs TLS.
	Listeners []net.Listener
	// Packets is the socket for datagrams, conventionally on port 7655. It may be nil. SAM has no
	// authorization for datagrams, so it must be bound to the loopback. Run closes it when it
	// returns.
	Packets net.PacketConn
	// TLS, if set, is used on all Listeners.
	TLS *tls.Config
	// AllowPlain permits Listeners without TLS that other machines can reach: passwords, keys
	// and streams then cross the network unencrypted.
	AllowPlain bool
	// Users holds the users and their passwords. If nil, an empty list in memory is used.
	Users *Users
	// Auth requires a password on the loopback too, as AUTH ENABLE does. Clients on other machines
	// always need a password.
	Auth bool
	// ForwardAnywhere lets sessions without a user forward streams to any host. By default only the
	// client's own machine is allowed: a web page that can reach the bridge must not reach other
	// machines behind its firewall.
	ForwardAnywhere bool
	// ForwardTLS configures STREAM FORWARD with SSL=true. If nil, the system's root certificates
	// are trusted.
	ForwardTLS *tls.Config
	// Limits restrict the resources of clients.
	Limits Limits
	// Logger is slog.Default if nil. Addresses of peers appear at debug level only.
	Logger *slog.Logger
}

// Limits restrict the resources of clients. A zero field means its default.
type Limits struct {
	// Conns limits the control connections and streams. The default is 16,384.
	Conns int
	// Young limits the connections that have not yet sent both HELLO and a command. Beyond the
	// limit, the bridge finds the address with the most such connections and closes its oldest, so
	// that one client cannot lock others out. The default is 1,024.
	Young int
	// Streams limits the streams of a session. The default is 4,096.
	Streams int
	// Subsessions limits the subsessions of a PRIMARY session. The default is 64.
	Subsessions int
	// Backlog limits a session's streams that wait for an ACCEPT. Those that wait longer than
	// BacklogTime are reset. The defaults are 64 and 1 min.
	Backlog     int
	BacklogTime time.Duration
	// HelloTime is the timeout for a client's HELLO, and also for its first command after HELLO.
	// The default is 1 min.
	HelloTime time.Duration
	// PingTime is how long a connection may be idle before the bridge sends a PING, and how long
	// the bridge then waits before closing it. Clients older than SAM 3.2 do not support PING. The
	// default is 3 min, as in Java I2P.
	PingTime time.Duration
	// OpenTime is how long SESSION CREATE may wait for a router. The default is 3 min.
	OpenTime time.Duration
	// ConnectTime is how long STREAM CONNECT may take. The default is 60 s.
	ConnectTime time.Duration
	// WriteTime is how long a write to a control connection may block before the connection is
	// closed. Streams may pause for longer. The default is 10 s.
	WriteTime time.Duration
	// HalfOpenTime is how long a stream may be idle after one side has closed it. The default is 5
	// min.
	HalfOpenTime time.Duration
	// KeepTime is how long a published Destination stays on the routers after its session has
	// closed, so that a new session with the same keys can take it over. The default is 2 min; a
	// negative value disables this.
	KeepTime time.Duration
	// QueueBytes limits the bytes queued for a session's connection. Up to the same number of bytes
	// may be in the write that is in progress. Further datagrams are dropped and counted. The
	// default is 1 MiB.
	QueueBytes int
}

func (l Limits) withDefaults() Limits {
	l.Conns = cmp.Or(l.Conns, 16384)
	l.Young = cmp.Or(l.Young, 1024)
	l.Streams = cmp.Or(l.Streams, 4096)
	l.Subsessions = cmp.Or(l.Subsessions, 64)
	l.Backlog = cmp.Or(l.Backlog, 64)
	l.BacklogTime = cmp.Or(l.BacklogTime, time.Minute)
	l.KeepTime = cmp.Or(l.KeepTime, 2*time.Minute)
	l.HelloTime = cmp.Or(l.HelloTime, time.Minute)
	l.PingTime = cmp.Or(l.PingTime, 3*time.Minute)
	l.OpenTime = cmp.Or(l.OpenTime, 3*time.Minute)
	l.ConnectTime = cmp.Or(l.ConnectTime, time.Minute)
	l.WriteTime = cmp.Or(l.WriteTime, 10*time.Second)
	l.HalfOpenTime = cmp.Or(l.HalfOpenTime, 5*time.Minute)
	l.QueueBytes = cmp.Or(l.QueueBytes, 1<<20)
	return l
}

// check returns the Config with its defaults filled in. Errors match ErrConfig.
func (c Config) check() (Config, error) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.Limits = c.Limits.withDefaults()
	if c.Users == nil {
		c.Users = new(Users)
	}
	switch {
	case c.Site != nil && c.Hosting != nil:
		return c, fmt.Errorf("%w: both Hosting and Site are set: use Site.Hosting", ErrConfig)
	case c.Site != nil && !c.Site.complete():
		return c, fmt.Errorf("%w: a field of Site is not set", ErrConfig)
	case c.Site == nil && c.Hosting == nil:
		return c, fmt.Errorf("%w: Hosting is not set: create one with onelease.NewHosting", ErrConfig)
	case len(c.Listeners) == 0:
		return c, fmt.Errorf("%w: Listeners is empty: listen on 127.0.0.1:7656", ErrConfig)
	case c.Packets != nil && !onLoopback(c.Packets.LocalAddr()):
		return c, fmt.Errorf("%w: Packets is bound to %v: SAM has no authorization for datagrams; bind a loopback address",
			ErrConfig, c.Packets.LocalAddr())
	}
	for _, ln := range c.Listeners {
		if c.TLS == nil && !c.AllowPlain && !onLoopback(ln.Addr()) {
			return c, fmt.Errorf("%w: a listener is bound to %v without TLS: passwords and keys would cross the network unencrypted; set TLS, or bind a loopback address",
				ErrConfig, ln.Addr())
		}
	}
	return c, nil
}

// onLoopback reports whether only this machine can reach addr. Non-IP addresses are in memory or in
// the file system, and so are local.
func onLoopback(addr net.Addr) bool {
	switch a := addr.(type) {
	case *net.TCPAddr:
		return a.IP.IsLoopback()
	case *net.UDPAddr:
		return a.IP.IsLoopback()
	}
	return true
}

// A Bridge serves SAM clients. It is safe for concurrent use.
type Bridge struct {
	cfg        Config
	log        *slog.Logger
	sessions   *registry
	site       siteState
	draining   atomic.Bool // see DrainSite
	conns      connLimiter
	udp        udpSockets
	peers      peerCache
	names      sam.NameCache
	stats      counters
	logins     loginLimiter
	checkSlots chan struct{} // semaphore for concurrent password checks
	// auth requires a password on the loopback too.
	auth atomic.Bool
	// dialServer connects to the servers named in STREAM FORWARD.
	dialServer func(ctx context.Context, network, addr string) (net.Conn, error)
	// ctx is canceled when Run returns.
	ctx    context.Context
	cancel context.CancelFunc
	group  sync.WaitGroup
	// deliveries is canceled when the data of closed sessions has had its time after that.
	deliveries    context.Context
	endDeliveries context.CancelFunc
	delivering    atomic.Int64 // the number of such sessions
}

// New returns a Bridge, which serves once Run is called. Errors match ErrConfig.
func New(cfg Config) (*Bridge, error) {
	cfg, err := cfg.check()
	if err != nil {
		return nil, err
	}
	b := &Bridge{cfg: cfg, log: cfg.Logger.With("part", "sambridge")}
	b.sessions = newRegistry()
	b.udp.b = b
	b.conns = newConnLimiter(cfg.Limits.Conns, cfg.Limits.Young)
	b.dialServer = new(net.Dialer).DialContext
	b.checkSlots = make(chan struct{}, maxChecks)
	b.auth.Store(cfg.Auth)
	b.ctx, b.cancel = context.WithCancel(context.Background())
	b.deliveries, b.endDeliveries = context.WithCancel(context.Background())
	return b, nil
}

// Run serves until ctx is canceled, then closes all sessions and returns nil. Data that clients have written
// gets up to 20 s for its delivery, or 5 s with a Site. Run may be called only once.
func (b *Bridge) Run(ctx context.Context) error {
	defer b.shutDown()
	stop := context.AfterFunc(ctx, b.cancel)
	defer stop()
	stopPackets, err := b.servePackets()
	if err != nil {
		return err
	}
	defer stopPackets()
	failed := make(chan error, len(b.cfg.Listeners))
	for _, ln := range b.cfg.Listeners {
		defer ln.Close()
		go func() { failed <- b.accept(ln) }()
	}
	select {
	case <-b.ctx.Done():
		return nil
	case err := <-failed:
		return err
	}
}

// shutDown closes all sessions, and waits for their data and their Destinations.
func (b *Bridge) shutDown() {
	defer b.endDeliveries()
	defer b.limitDeliveries().Stop()

	b.cancel()
	b.group.Wait()
	b.sessions.closeKept()
}

// accept serves the connections of a listener until it is closed.
func (b *Bridge) accept(ln net.Listener) error {
	local := onLoopback(ln.Addr())
	ln = accept.WithRetry(ln, b.log)
	for attempt := time.Duration(1); ; {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			attempt = 1
			b.group.Go(func() { b.serve(nc, local) })
		case errors.Is(err, net.ErrClosed) || b.ctx.Err() != nil:
			return nil
		case attempt == maxTries:
			return fmt.Errorf("accept SAM clients on %v: %w", ln.Addr(), err)
		default: // a temporary error
			b.stats.refused.Add(1)
			time.Sleep(attempt * 20 * time.Millisecond)
			attempt++
		}
	}
}

// maxTries is the number of consecutive Accept failures after which the bridge gives up. The
// retries take 25 s in total.
const maxTries = 50

// serve serves one connection until it closes.
func (b *Bridge) serve(nc net.Conn, local bool) {
	if b.cfg.TLS != nil {
		nc = tls.Server(nc, b.cfg.TLS)
	}
	c := newConn(b, nc, local)
	if !b.conns.add(c) {
		c.refuse()
		return
	}
	defer b.conns.remove(c)
	c.unwatch = context.AfterFunc(b.ctx, func() { nc.SetReadDeadline(pastDeadline) })
	defer c.unwatch()
	c.run()
}

// pastDeadline is a read deadline that interrupts a blocked read.
var pastDeadline = time.Unix(1, 0)

// A connLimiter limits the total number of connections, and the number of new connections, which
// have not yet sent both HELLO and a command. When there are too many new connections, it finds the
// address with the most and closes its oldest, preferring a connection that has not sent HELLO. A
// new client is therefore always served, however many idle connections there are.
type connLimiter struct {
	max, maxNew int

	mu                      sync.Mutex
	count                   int
	beforeHello, afterHello queues
}

func newConnLimiter(max, maxNew int) connLimiter {
	return connLimiter{max: max, maxNew: maxNew, beforeHello: newQueues(), afterHello: newQueues()}
}

// add adds a new connection, or returns false if there are too many.
func (w *connLimiter) add(c *conn) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.beforeHello.count+w.afterHello.count >= w.maxNew {
		w.evictLocked()
	}
	if w.count >= w.max {
		return false
	}
	w.count++
	w.beforeHello.add(c)
	return true
}

func (w *connLimiter) evictLocked() {
	c := w.beforeHello.victim()
	if c == nil {
		c = w.afterHello.victim()
	}
	if c == nil {
		return
	}
	w.removeNewLocked(c)
	w.count-- // an evicted connection no longer counts
	c.b.stats.evicted.Add(1)
	c.evicted.Store(true)
	c.Conn.SetReadDeadline(pastDeadline)
}

// gotHello records that c has sent HELLO.
func (w *connLimiter) gotHello(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.beforeHello.remove(c) {
		w.afterHello.add(c)
	}
}

// gotCommand records that c is no longer new.
func (w *connLimiter) gotCommand(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.removeNewLocked(c)
}

func (w *connLimiter) removeNewLocked(c *conn) {
	if !w.beforeHello.remove(c) {
		w.afterHello.remove(c)
	}
}

// remove removes a closed connection.
func (w *connLimiter) remove(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.removeNewLocked(c)
	if !c.evicted.Load() {
		w.count--
	}
}

func (w *connLimiter) len() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.count
}

// networkOf returns the key under which a client's connections are counted. It is the IPv4 address,
// or the /64 network of an IPv6 address, since one machine often owns a whole /64.
func networkOf(addr net.Addr) string {
	a, ok := addr.(*net.TCPAddr)
	switch {
	case !ok:
		return ""
	case a.IP.To4() != nil:
		return a.IP.String()
	}
	return a.IP.Mask(net.CIDRMask(64, 128)).String()
}

// hostOf returns the IP address of a connection's client.
func hostOf(addr net.Addr) string {
	if a, ok := addr.(*net.TCPAddr); ok {
		return a.IP.String()
	}
	return ""
}

// queues holds connections by network, oldest first.
type queues struct {
	count     int
	byNetwork map[string][]*conn
}

func newQueues() queues { return queues{byNetwork: map[string][]*conn{}} }

func (q *queues) add(c *conn) {
	q.count++
	q.byNetwork[c.network] = append(q.byNetwork[c.network], c)
}

// victim returns the oldest connection of the network that has the most connections, or nil.
func (q *queues) victim() *conn {
	var longest []*conn
	for _, conns := range q.byNetwork {
		if len(conns) > len(longest) {
			longest = conns
		}
	}
	if len(longest) == 0 {
		return nil
	}
	return longest[0]
}

// remove removes c, and reports whether it was present.
func (q *queues) remove(c *conn) bool {
	conns := q.byNetwork[c.network]
	for i := range conns {
		if conns[i] != c {
			continue
		}
		q.count--
		switch {
		case len(conns) == 1:
			delete(q.byNetwork, c.network)
		case i == 0: // the usual case, and a cheap one
			conns[0] = nil
			q.byNetwork[c.network] = conns[1:]
		default:
			q.byNetwork[c.network] = append(conns[:i], conns[i+1:]...)
		}
		return true
	}
	return false
}

// counters holds totals since New.
type counters struct {
	sessions, connected, accepted atomic.Uint64
	refused, evicted              atomic.Uint64
	refusedStreams                atomic.Uint64
	forwardsFailed                atomic.Uint64
	wrongPasswords                atomic.Uint64
	// The datagram counters include RAW.
	deliveredDatagrams, droppedDatagrams         atomic.Uint64
	sentDatagrams, unsentDatagrams, badDatagrams atomic.Uint64
}

// A Status is a snapshot of a Bridge. Counts are totals since New, except Conns, Sessions and
// Streams, which are current values.
type Status struct {
	// Conns is the number of client connections, including those that carry streams.
	Conns int
	// Sessions is the number of sessions by style, including subsessions.
	Sessions map[string]int
	// Streams is the number of open streams.
	Streams int
	// Created counts sessions. Connected counts streams that clients opened, and Accepted those
	// that peers opened.
	Created, Connected, Accepted uint64
	// RefusedConns counts connections that exceeded Limits.Conns. Evicted counts connections that
	// were closed because of Limits.Young.
	RefusedConns, Evicted uint64
	// RefusedStreams counts streams that exceeded a limit or found no ACCEPT. ForwardsFailed counts
	// streams whose forwarding server could not be reached.
	RefusedStreams, ForwardsFailed uint64
	// WrongPasswords counts HELLOs with a wrong password, or without a required one.
	WrongPasswords uint64
	// DeliveredDatagrams counts datagrams delivered to clients. DroppedDatagrams counts datagrams
	// that a client did not read in time.
	DeliveredDatagrams, DroppedDatagrams uint64
	// SentDatagrams counts datagrams that were sent for clients. UnsentDatagrams counts datagrams
	// that could not be sent, because no router was ready or fast enough, or the recipient was not
	// found. BadDatagrams counts UDP packets that were malformed, or that did not name a session
	// that their sender may use.
	SentDatagrams, UnsentDatagrams, BadDatagrams uint64
}

// Status returns a snapshot.
func (b *Bridge) Status() Status {
	c := &b.stats
	s := Status{
		Conns:              b.conns.len(),
		Created:            c.sessions.Load(),
		Connected:          c.connected.Load(),
		Accepted:           c.accepted.Load(),
		RefusedConns:       c.refused.Load(),
		Evicted:            c.evicted.Load(),
		RefusedStreams:     c.refusedStreams.Load(),
		ForwardsFailed:     c.forwardsFailed.Load(),
		WrongPasswords:     c.wrongPasswords.Load(),
		DroppedDatagrams:   c.droppedDatagrams.Load(),
		DeliveredDatagrams: c.deliveredDatagrams.Load(),
		SentDatagrams:      c.sentDatagrams.Load(),
		UnsentDatagrams:    c.unsentDatagrams.Load(),
		BadDatagrams:       c.badDatagrams.Load(),
		Sessions:           map[string]int{},
	}
	for _, ss := range b.sessions.all() {
		s.Sessions[ss.Style.String()]++
		s.Streams += int(ss.streams.Load())
	}
	return s
}
