package router

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/lib/liveness"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/protocol/edgedir"
)

const (
	minEdgeRetryDelay = 250 * time.Millisecond
	maxEdgeRetryDelay = 4 * time.Second
	// edgeQueueMessages and edgeQueueBytes limit the send queue to the edge. They are larger than
	// the limits for an ordinary peer, since all tunnels share this queue.
	edgeQueueMessages = 2000
	edgeQueueBytes    = 2 << 20
)

var errEdgeConnecting = errors.New("connecting to the edge")

// yggdrasilAddr is a placeholder Yggdrasil address for our RouterInfo. If the RouterInfo had no
// address, i2pd would delete it after we crash, and a visitor's next packet would make i2pd look up
// our secret hash at the floodfills. With this address, i2pd keeps the RouterInfo. It cannot dial
// the address, so it drops the packets instead.
var yggdrasilAddr = netip.MustParseAddrPort("[200::1]:9")

// An edgeLink is the only transport of a router behind an edge. It maintains one NTCP2 session to
// the edge, and is the only part of such a router that dials. Sending a message never causes a
// dial.
type edgeLink struct {
	r               *Router
	limiter         *transport.Limiter
	session         atomic.Pointer[edgeSession] // nil while disconnected
	self            atomic.Pointer[i2p.Hash]    // our identity in the latest session
	refusals        atomic.Int32                // consecutive builds that the edge refused
	networkMessages atomic.Uint64               // messages received from the network beyond the edge

	mu          sync.Mutex
	state       Availability
	changed     chan struct{}   // closed and replaced when state changes
	closedStats transport.Stats // totals of the closed sessions
}

// An edgeSession is one connection to the edge. Each session uses a new router identity, which is
// never saved and which only the edge learns.
type edgeSession struct {
	transport.Transport
	edge        *edgedir.Edge
	hash        i2p.Hash // the edge's router hash
	keys        *keys
	info        atomic.Pointer[i2p.RouterInfo] // our RouterInfo
	close       context.CancelCauseFunc
	pulse       liveness.Pulse
	echoPending atomic.Bool // an echo request is outstanding
	// awaitingSince is the time of the first tunnel message that was sent after the last tunnel
	// message was received. It is nil if no message has been sent since then.
	awaitingSince atomic.Pointer[time.Time]
	// uplinkVerified is true once a tunnel message has been received. uplinkSilent is true while
	// the edge's uplink is suspected because tunnel messages have stopped arriving.
	uplinkVerified, uplinkSilent atomic.Bool
}

func newEdgeLink(r *Router) *edgeLink {
	l := &edgeLink{r: r, limiter: transport.NewLimiter(r.config.Bandwidth), state: Availability{Err: errEdgeConnecting}, changed: make(chan struct{})}
	l.self.Store(&r.hash)
	return l
}

// run maintains the session until the router is closed.
func (l *edgeLink) run() {
	r := l.r
	backoff := retry.Backoff{Min: minEdgeRetryDelay, Max: maxEdgeRetryDelay}
	for r.ctx.Err() == nil {
		start := time.Now()
		err := l.connect()
		if r.ctx.Err() != nil {
			return
		}
		l.update(func(a *Availability) { *a = Availability{Err: err} })
		r.report(ProblemEdge, err.Error())
		r.tunnels.Lost(r.Hash()) // by the next connection, the edge has probably restarted
		if time.Since(start) > maxEdgeRetryDelay {
			backoff.Reset()
		}
		r.wait(backoff.Next())
	}
}

func (l *edgeLink) update(change func(*Availability)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	oldState := l.state
	if change(&l.state); l.state != oldState {
		close(l.changed)
		l.changed = make(chan struct{})
	}
}

// readEdge reads the edge's directory, and checks that the edge is still suitable.
func (l *edgeLink) readEdge() (*edgedir.Edge, error) {
	edge, err := edgedir.Read(l.r.config.Edge)
	if err != nil {
		return nil, err
	}
	l.r.reportEdge(edge)
	return edge, l.r.config.checkEdge(edge)
}

// connect opens a session and supervises it. It returns the reason why the session closed or could
// not be opened.
func (l *edgeLink) connect() error {
	r := l.r
	edge, err := l.readEdge()
	if err != nil {
		return err
	}
	local, _ := r.machine.Addresses() // a sandbox may hide the addresses
	target, err := edge.Target(r.config.EdgeAddress, local)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(r.ctx)
	defer cancel(nil)
	addr := target.Addresses[0].Options["host"] + ":" + target.Addresses[0].Options["port"]
	s, err := l.newSession(edge, cancel)
	if err != nil {
		return err
	}
	defer l.retire(s)
	if err := s.Connect(ctx, target); err != nil {
		return fmt.Errorf("cannot connect to the edge at %s: run systemctl start i2pd, or correct --edge-address: %w", addr, err)
	}
	r.info.Store(edge.Info)
	r.peers.Exclude(s.hash)
	l.self.Store(new(s.keys.router.Identity.Hash()))
	l.session.Store(s)
	l.update(func(a *Availability) { *a = Availability{} })
	r.report(ProblemEdge, "")
	r.log.Info("edge connected", "addr", addr)
	r.endOutage()
	r.tunnels.Lost(s.hash) // resets the pools' backoff
	return l.supervise(ctx, s)
}

// newSession prepares a session with a new identity.
func (l *edgeLink) newSession(edge *edgedir.Edge, cancel context.CancelCauseFunc) (s *edgeSession, err error) {
	c := &l.r.config
	s = &edgeSession{edge: edge, hash: edge.Info.Hash(), close: cancel}
	if s.keys, err = newKeyFile().keys(); err != nil {
		return nil, err
	}
	// The capabilities keep the edge from using this router as a hop. They declare it slow (L),
	// hidden (H), unreachable (U), and refusing all tunnels (G).
	if err := s.sign(i2p.RouterInfo{
		Published: l.r.machine.Now(),
		Addresses: []i2p.RouterAddress{s.keys.ntcp2.HiddenAddress(true, false), s.keys.ntcp2.Address(yggdrasilAddr)},
		Options:   i2p.Mapping{"caps": "LHUG", "netId": strconv.Itoa(c.networkID()), "router.version": version},
	}); err != nil {
		return nil, err
	}
	// Received traffic is not rate-limited, because i2pd closes a session whose send queue grows.
	s.Transport, err = l.r.machine.NewTransport(ntcp2.Config{
		Network: byte(c.networkID()), Private: true, Router: s.keys.router.Identity.Hash(), Keys: s.keys.ntcp2, Info: s.info.Load,
		Sockets: c.sockets(), Out: l.limiter, MaxMessages: edgeQueueMessages, MaxBytes: edgeQueueBytes,
		Receive: func(from i2p.Hash, m i2np.Message) { l.receive(s, from, m) },
		Learned: func(ri *i2p.RouterInfo) { l.checkAnnounced(s, ri) },
		Closed: func(_ i2p.Hash, err error) {
			cancel(fmt.Errorf("the edge closed the connection; if it keeps doing so, read its log: %w", err))
		},
		Skew: l.r.compareClock, Logger: l.r.log,
	})
	return s, err
}

func (s *edgeSession) sign(info i2p.RouterInfo) error {
	signed, err := i2p.SignRouterInfo(info, s.keys.router)
	if err == nil {
		s.info.Store(signed)
	}
	return err
}

// retire closes a session, and adds its statistics to the totals.
func (l *edgeLink) retire(s *edgeSession) {
	l.mu.Lock()
	l.session.Store(nil)
	l.closedStats.Add(s.Stats())
	l.mu.Unlock()
	s.Close()
}

// checkAnnounced closes the session if the RouterInfo that the edge sends shows that the edge is
// unsuitable. After the edge restarts with different settings, that RouterInfo may be newer than
// the file router.info.
func (l *edgeLink) checkAnnounced(s *edgeSession, ri *i2p.RouterInfo) {
	announced := *s.edge
	announced.Info = ri
	if err := l.r.config.checkEdge(&announced); err != nil {
		s.close(err)
	}
}

// receive handles a message from the edge.
func (l *edgeLink) receive(s *edgeSession, from i2p.Hash, m i2np.Message) {
	s.pulse.Received()
	switch m.Type {
	case i2np.TypeDeliveryStatus:
		if s.echoPending.Swap(false) {
			s.pulse.Answered()
		}
		return
	case i2np.TypeDatabaseStore:
		if store, err := i2np.ParseDatabaseStore(m.Body); err == nil && store.Key == from {
			if ri, err := store.RouterInfo(); err == nil {
				l.checkAnnounced(s, ri)
			}
		}
		return
	case i2np.TypeTunnelData: // unlike a build reply, this cannot originate at the edge
		l.networkMessages.Add(1)
		s.uplinkVerified.Store(true)
		s.awaitingSince.Store(nil)
	}
	l.r.handleFromEdge(from, m)
}

// carriesTraffic reports whether the edge is known to reach the network.
func (l *edgeLink) carriesTraffic() bool {
	s := l.session.Load()
	state, _ := l.r.Availability()
	return s != nil && s.uplinkVerified.Load() && !state.Suspected
}

// Hop implements tunnel.Edge.
func (l *edgeLink) Hop() tunnel.Hop {
	info := l.r.Info()
	key, _ := info.Identity.EncryptionKey() // checkEdge has verified that the key exists
	return tunnel.Hop{Router: info.Hash(), Key: key}
}

// sessionWith returns the session if peer is the edge and is connected, and otherwise nil.
func (l *edgeLink) sessionWith(peer i2p.Hash) *edgeSession {
	if s := l.session.Load(); s != nil && s.hash == peer {
		return s
	}
	return nil
}

// The remaining methods implement transport.Transport.

func (l *edgeLink) Serve() { l.r.running.Go(l.run) }

func (l *edgeLink) Close() error { return nil } // run closes the session when the router is closed

func (l *edgeLink) Reset() {
	if s := l.session.Load(); s != nil {
		s.close(errors.New("reconnecting to the edge after an outage or a change of the clock"))
	}
}

func (l *edgeLink) Connect(_ context.Context, to *i2p.RouterInfo) error {
	if l.sessionWith(to.Hash()) == nil {
		return transport.ErrNotConnected
	}
	return nil
}

func (l *edgeLink) SendConnected(to i2p.Hash, m i2np.Message) error {
	s := l.sessionWith(to)
	if s == nil {
		return transport.ErrNotConnected
	}
	if s.pulse.Sent(); m.Type == i2np.TypeTunnelData && s.awaitingSince.Load() == nil {
		s.awaitingSince.Store(new(time.Now()))
	}
	return s.SendConnected(to, m)
}

func (l *edgeLink) Reachable(ri *i2p.RouterInfo) bool { return l.sessionWith(ri.Hash()) != nil }

func (l *edgeLink) Remote(peer i2p.Hash) (netip.Addr, bool) {
	if s := l.sessionWith(peer); s != nil {
		return s.Remote(peer)
	}
	return netip.Addr{}, false
}

func (l *edgeLink) Peers() []transport.Peer {
	if s := l.session.Load(); s != nil {
		return s.Peers()
	}
	return nil
}

// Stats returns the statistics of all sessions. MessagesReceived counts only messages from the
// network beyond the edge, since the edge's own messages do not show that the network is reachable.
func (l *edgeLink) Stats() transport.Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	stats := l.closedStats
	if s := l.session.Load(); s != nil {
		stats.Add(s.Stats())
	}
	stats.MessagesReceived = l.networkMessages.Load()
	return stats
}

var (
	_ transport.Transport = (*edgeLink)(nil)
	_ tunnel.Edge         = (*edgeLink)(nil)
)
