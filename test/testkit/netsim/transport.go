package netsim

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// These are the timeouts of package ntcp2.
	dialTimeout    = 10 * time.Second
	writeTimeout   = 30 * time.Second
	refusalTimeout = time.Minute
	// i2pd closes a session after 115 to 125 s without traffic. (i2pd 2.59, NTCP2.cpp: Established.)
	idleTimeout = 2 * time.Minute
	// maxSkew limits the difference of the clocks. (i2pd 2.59, NTCP2.cpp: ProcessSessionRequestMessage.)
	maxSkew = time.Minute
	// The dialer's RouterInfo must be recent, and a host that it publishes must be the one that it dials
	// from. (i2pd 2.59, NTCP2.cpp: EstablishSessionAfterSessionConfirmed.)
	maxInfoAge   = 90 * time.Minute
	maxInfoAhead = 2 * time.Minute
	// handshakeTrips counts one-way delays: TCP's handshake, then NTCP2's.
	handshakeTrips = 4
)

var (
	errUnreachable = errors.New("network is unreachable")
	errClock       = errors.New("clock skew")
)

// A simTransport stands in for a real router's ntcp2.Transport. The router always dials.
type simTransport struct {
	*Machine
	config  ntcp2.Config
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	sessions map[i2p.Hash]*session
	refused  map[i2p.Hash]time.Time
	stats    transport.Stats
}

type session struct {
	peer          *peer // nil if it has left the network
	local, remote netip.Addr
	cancel        context.CancelFunc
	dialed        chan struct{} // closed once err is set
	err           error
	established   bool
	rejected      bool
	queue         []i2np.Message // while dialing
	lastActive    time.Time
	unackedSince  time.Time // when sent data was first lost; zero if none was
}

// NewTransport implements routerenv.Machine.
func (m *Machine) NewTransport(c ntcp2.Config) (transport.Transport, error) {
	t := &simTransport{Machine: m, config: c, sessions: map[i2p.Hash]*session{}, refused: map[i2p.Hash]time.Time{}}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t, nil
}

func (t *simTransport) Serve() {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	t.n.transports[t.config.Router] = t
	t.n.indexFloodfillsLocked()
}

func (t *simTransport) Close() error {
	t.n.mu.Lock()
	if t.n.transports[t.config.Router] == t { // a later process may have the same identity
		delete(t.n.transports, t.config.Router)
	}
	t.cancel()
	t.n.mu.Unlock()
	t.running.Wait()
	return nil
}

func (t *simTransport) Reset() {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	clear(t.refused)
	for _, s := range t.sessions {
		if s.established {
			s.cancel()
		}
	}
}

// target returns the address of ri that the router's own RouterInfo allows it to dial.
func (t *simTransport) target(ri *i2p.RouterInfo) netip.Addr {
	localOptions := t.config.Info().Addresses[0].Options
	ipv6 := localOptions["caps"] == "6" || strings.Contains(localOptions["host"], ":")
	for _, a := range ri.Addresses {
		if host, err := netip.ParseAddr(a.Options["host"]); err == nil && host.Is6() == ipv6 {
			return host
		}
	}
	return netip.Addr{}
}

func (t *simTransport) Reachable(ri *i2p.RouterInfo) bool { return t.target(ri).IsValid() }

// open returns the session with a peer, and dials if there is none.
func (t *simTransport) open(to *i2p.RouterInfo) (*session, error) {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	hash := to.Hash()
	switch {
	case t.ctx.Err() != nil:
		return nil, transport.ErrClosed
	case t.sessions[hash] != nil:
		return t.sessions[hash], nil
	case !t.Reachable(to):
		return nil, transport.ErrNoAddress
	case time.Since(t.refused[hash]) < refusalTimeout:
		return nil, transport.ErrRefused
	}
	ctx, cancel := context.WithCancel(t.ctx)
	s := &session{peer: t.n.peers[hash], local: t.address, remote: t.target(to), cancel: cancel, dialed: make(chan struct{})}
	t.sessions[hash] = s
	t.running.Go(func() {
		defer cancel()
		t.run(ctx, hash, s)
	})
	return s, nil
}

// run dials a session, keeps it open until it fails or times out, and then removes it.
func (t *simTransport) run(ctx context.Context, hash i2p.Hash, s *session) {
	s.err = t.dial(ctx, s)
	if s.err == nil {
		t.establish(s)
		close(s.dialed)
		for wait := 2 * s.peer.delay; wait > 0 && retry.Sleep(ctx, wait); {
			wait = t.remaining(s)
		}
	}
	t.n.mu.Lock()
	delete(t.sessions, hash)
	if s.err != nil {
		t.stats.FailedOut++
		for _, m := range s.queue {
			t.n.dropped("dial failed", t.config.Router, hash, m)
		}
		close(s.dialed)
	} else if s.rejected {
		t.stats.Rejected++
		t.refused[hash] = time.Now()
	}
	t.n.mu.Unlock()
	if t.ctx.Err() == nil && (s.established || len(s.queue) > 0) {
		t.config.Closed(hash, net.ErrClosed)
	}
}

func (t *simTransport) dial(ctx context.Context, s *session) error {
	t.n.mu.Lock()
	connected, clock := t.isConnectedLocked(s), t.clockOffset
	if t.Edge != nil && t.Edge.process.shut {
		connected = false
	}
	t.n.mu.Unlock()
	switch {
	case t.Edge != nil && s.peer != t.Edge.peer:
		t.n.t.Errorf("a router behind an edge dialed %v, want only its edge", s.remote)
		return errUnreachable
	case t.Edge != nil && s.peer.stopped.Load():
		return syscall.ECONNREFUSED
	case s.local.BitLen() != s.remote.BitLen():
		return errUnreachable
	case !connected:
		retry.Sleep(ctx, dialTimeout)
		return os.ErrDeadlineExceeded
	case !retry.Sleep(ctx, handshakeTrips*s.peer.delay):
		return transport.ErrClosed
	}
	if t.config.Dialed != nil {
		if err := t.config.Dialed(); err != nil {
			return err
		}
	}
	if t.config.Skew(s.peer.hash, -clock); clock.Abs() > maxSkew {
		return errClock
	}
	return nil
}

// establish applies the checks that a peer makes after the dialer considers the handshake complete.
func (t *simTransport) establish(s *session) {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	info := t.config.Info()
	age, host := time.Since(info.Published), info.Addresses[0].Options["host"]
	s.rejected = age > maxInfoAge || age < -maxInfoAhead || (host != "" && host != s.local.String())
	s.established, s.lastActive = true, time.Now()
	t.stats.Connected++
	if s.peer.edge != nil && t.ctx.Err() == nil { // a router behind an edge does not call Serve
		t.n.transports[t.config.Router] = t
		s.peer.edge.admitLocked(t.config.Router)
		if s.peer.stopped.Load() { // it was killed during the handshake
			s.cancel()
		}
	}
	if s.peer.isI2PD() { // it sends its RouterInfo to a dialer (i2pd 2.59, Transports.cpp: PeerConnected)
		t.n.sendLocked(s.peer.hash, t.config.Router, s.peer.routerInfoMessage(), 2*s.peer.delay)
	}
	for _, m := range s.queue {
		t.writeLocked(s, m)
	}
	s.queue = nil
}

// routerInfoMessage returns the message in which a peer sends its own RouterInfo.
func (p *peer) routerInfoMessage() i2np.Message {
	return i2np.New(i2np.TypeDatabaseStore, i2np.DatabaseStore{Key: p.hash, Data: i2np.StoredRouterInfo(p.info(time.Now()))}.Body())
}

// remaining returns the minimum time for which a session will stay open.
func (t *simTransport) remaining(s *session) time.Duration {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	switch {
	case s.rejected:
		return 0
	case !s.unackedSince.IsZero():
		return writeTimeout - time.Since(s.unackedSince)
	}
	return min(writeTimeout, idleTimeout-time.Since(s.lastActive))
}

func (t *simTransport) isConnectedLocked(s *session) bool {
	return t.onlineLocked() && s.local == t.address && s.peer != nil && s.peer.running() && !s.rejected
}

func (t *simTransport) Connect(ctx context.Context, to *i2p.RouterInfo) error {
	s, err := t.open(to)
	if err != nil {
		return err
	}
	select {
	case <-s.dialed:
		return s.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t *simTransport) Send(to *i2p.RouterInfo, m i2np.Message) error {
	if _, err := t.open(to); err != nil {
		return err
	}
	return t.SendConnected(to.Hash(), m)
}

func (t *simTransport) SendConnected(to i2p.Hash, m i2np.Message) error {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	switch s := t.sessions[to]; {
	case s == nil:
		return transport.ErrNotConnected
	case s.established:
		t.writeLocked(s, m)
	default:
		m.Body = slices.Clone(m.Body)
		s.queue = append(s.queue, m)
	}
	return nil
}

func (t *simTransport) writeLocked(s *session, m i2np.Message) {
	t.stats.MessagesSent++
	s.lastActive = time.Now()
	if t.isConnectedLocked(s) {
		s.unackedSince = time.Time{}
		t.n.sendLocked(t.config.Router, s.peer.hash, m, s.peer.delayLocked())
		return
	}
	t.n.dropped("the router's connection is dead", t.config.Router, s.peer.hash, m)
	if s.unackedSince.IsZero() {
		s.unackedSince = s.lastActive
	}
}

// receive delivers a peer's message, if the router has a working session with it.
func (t *simTransport) receive(from i2p.Hash, m i2np.Message) {
	t.n.mu.Lock()
	if t.Edge != nil && t.Edge.local.holdLocked(func() { t.receive(from, m) }) {
		t.n.mu.Unlock()
		return
	}
	s := t.sessions[from]
	if t.ctx.Err() != nil || s == nil || !s.established || !t.isConnectedLocked(s) {
		t.n.mu.Unlock()
		t.n.dropped("the router has no connection to the sender", from, t.config.Router, m)
		return
	}
	s.lastActive = time.Now()
	t.stats.MessagesReceived++
	t.running.Add(1)
	defer t.running.Done()
	t.n.mu.Unlock()
	t.config.Receive(from, m)
}

func (t *simTransport) Remote(peer i2p.Hash) (netip.Addr, bool) {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	if s := t.sessions[peer]; s != nil && s.established {
		return s.remote, true
	}
	return netip.Addr{}, false
}

func (t *simTransport) Peers() (all []transport.Peer) {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	for hash, s := range t.sessions {
		if s.established {
			all = append(all, transport.Peer{Router: hash, Address: netip.AddrPortFrom(s.remote, port)})
		}
	}
	return all
}

func (t *simTransport) Stats() transport.Stats {
	t.n.mu.Lock()
	defer t.n.mu.Unlock()
	return t.stats
}

var _ transport.Transport = (*simTransport)(nil)
