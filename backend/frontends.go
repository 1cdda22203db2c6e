package backend

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/retry"
)

// frontends is the transport through frontends, whose routers hold the encrypted
// sessions with peers. So it matters through which frontend a peer is answered: only
// the router that its session is with can read what it sends next.
//
//	packet in:   frontendConn.receive -> Host.receiveStream, receiveDatagram -> heardStream, heardDatagram
//	packet out:  sendStream, sendDatagram -> routeLocked -> frontendConn.send
//
// peers.go has the table of peers and the choice among frontends, migration.go moves
// peers whose frontend is lost or drains, pings.go has the pings that this takes, and
// tasks.go sees to all that is due at some time.
type frontends struct {
	host      *Host
	pingEvery time.Duration // between two pings by one frontend
	sooner    chan struct{} // has an element when a task became due before all others

	running sync.WaitGroup

	mu        sync.Mutex
	conns     []*frontendConn // see current
	sending   context.Context // nil unless the transport runs
	someUp    chan struct{}   // closed, and replaced, when a frontend comes up
	weight    int             // told to frontends: see Config.Weight
	unhealthy bool            // likewise: see ReportHealth
	// peers are known by signatures, unverified ones by what unsigned datagrams claim
	// or the netDB says. They are kept apart, so that nobody can evict a peer or lead it
	// astray by sending in its name.
	peers, unverified    *peerTable
	migrations           map[uint32]*migration // by the ID in the token
	searches             searches
	keepAlives           pingLimiter
	queue                taskQueue
	forget               task
	lost, moved, stalled uint64 // see Stats
	stalls               stalls
}

var _ transport = (*frontends)(nil)

func newFrontends(h *Host) *frontends {
	f := &frontends{
		host:       h,
		pingEvery:  time.Second / time.Duration(h.cfg.HelloRate),
		sooner:     make(chan struct{}, 1),
		someUp:     make(chan struct{}),
		peers:      newPeerTable(h.cfg.MaxRemotes),
		unverified: newPeerTable(h.cfg.MaxRemotes),
		migrations: map[uint32]*migration{},
		searches:   searches{byHash: map[i2p.Hash]*search{}, byID: map[uint32]*search{}},
		forget:     task{reason: toForget},
	}
	for i, config := range h.cfg.Frontends {
		f.conns = append(f.conns, newFrontendConn(f, i, config))
	}
	return f
}

func (f *frontends) run(serving, sending context.Context) {
	f.mu.Lock()
	f.sending = sending
	for _, c := range f.conns {
		f.startLocked(c)
	}
	f.mu.Unlock()
	f.runTasks(serving)
	<-sending.Done()
	f.mu.Lock()
	f.sending = nil
	f.mu.Unlock()
	f.running.Wait()
}

// waitUp waits until a frontend is up.
func (f *frontends) waitUp(ctx context.Context) error {
	for {
		f.mu.Lock()
		someUp, conns := f.someUp, f.conns
		f.mu.Unlock()
		for _, c := range conns {
			if c.up() {
				return nil
			}
		}
		select {
		case <-someUp:
		case <-f.host.stop:
			return net.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("wait for a frontend: %w", context.Cause(ctx))
		}
	}
}

// stats counts the peers of each frontend.
func (f *frontends) stats(s *Stats) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s.Weight = f.weight
	s.Lost, s.Moved, s.Stalled, s.Stalls = f.lost, f.moved, f.stalled, f.stalls.stats()
	for _, c := range f.conns {
		s.Frontends = append(s.Frontends, c.statsLocked())
	}
	for _, m := range f.migrations {
		if m.arrived || m.drains {
			continue
		}
		s.Stranded++
		if m.to != nil && m.to.index >= 0 {
			s.Frontends[m.to.index].Stranded++
		}
	}
	for _, t := range []*peerTable{f.peers, f.unverified} {
		s.Remotes += len(t.byHash)
		for _, p := range t.byHash {
			if p.conn != nil && p.conn.index >= 0 {
				s.Frontends[p.conn.index].Remotes++
			}
		}
	}
}

// Waits between attempts to connect. The first is short, since most frontends that go
// away come back at once (a restart); a refusal takes a person to mend.
const (
	retryFirst   = 100 * time.Millisecond
	retryMost    = 5 * time.Second
	retryRefused = 30 * time.Second
)

// pingMost is the longest time between two PINGs on a connection: a frontend takes a
// named backend for lost after 2 s of silence.
const pingMost = 500 * time.Millisecond

// A frontendConn is the connection to one frontend, made again whenever it is lost.
type frontendConn struct {
	frontends *frontends
	config    Frontend
	// client is nil unless the frontend is up.
	client atomic.Pointer[sam.PacketClient]

	in, out, dropped, pings, connects atomic.Uint64

	// The fields below are guarded by frontends.mu.

	index   int                // in frontends.conns; -1 once it is removed
	stop    context.CancelFunc // nil until it runs
	state   LinkState
	since   time.Time
	reason  error // why it was last lost or refused
	limiter pingLimiter
	seed    uint64 // for rank
	// draining is set while the frontend says that its router is to go.
	draining bool
	// standby is set if the router is a standby router ("refuge"). It serves the peers
	// that come to it, but it has another key, so no ping through it can save a stream.
	standby bool
	// published is the date of the LeaseSet that the router has and sends along with
	// pings; 0 if it is not known.
	published uint32
}

func newFrontendConn(f *frontends, index int, config Frontend) *frontendConn {
	return &frontendConn{frontends: f, index: index, config: config, seed: seedOf(config.name()), since: time.Now()}
}

// seedOf makes the seed from the frontend's name: the one that it tells, or before that
// the one in Config. So all backends of a Destination choose alike, and so does this one
// after a restart.
func seedOf(name string) uint64 {
	seed := fnv.New64a()
	seed.Write([]byte(name))
	return seed.Sum64()
}

func (c *frontendConn) name() string { return c.config.name() }

func (c *frontendConn) up() bool { return c.client.Load() != nil }

// run connects, again and again, until ctx ends.
func (c *frontendConn) run(ctx context.Context) {
	for wait := retryFirst; ctx.Err() == nil; wait = min(2*wait, retryMost) {
		connects, began := c.connects.Load(), time.Now()
		err := c.serve(ctx)
		if ctx.Err() != nil {
			return
		}
		if c.connects.Load() != connects || time.Since(began) > retryMost {
			wait = retryFirst // it was up, or the frontend was waiting for its router
		}
		if refused(err) {
			wait = retryRefused
		}
		c.failed(err)
		retry.Sleep(ctx, wait/2+rand.N(wait)) // half to one and a half
	}
}

// refused reports whether it is of no use to try again soon.
func refused(err error) bool {
	return errors.Is(err, ErrMismatch) || errors.Is(err, errOtherKey) || errors.Is(err, sam.ResultInvalidKey) || errors.Is(err, i2p.ErrSignature)
}

// serve connects once, and returns when the connection is lost.
func (c *frontendConn) serve(ctx context.Context) error {
	c.connecting()
	client, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := c.frontends.host.adopt(client.Destination()); err != nil {
		return err
	}
	if err := c.frontends.host.adoptKey(client.IDKey()); err != nil {
		return err
	}
	c.connected(client)
	select {
	case <-ctx.Done():
		c.client.Store(nil) // its peers stay: this backend is at its end
		return ctx.Err()
	case <-client.Done():
		c.disconnected()
		return client.Err()
	}
}

// dial opens a session that gets all packets, or a named backend's share of them. It is
// pinged, since a frontend that hangs, or whose machine is gone, closes no connection.
func (c *frontendConn) dial(ctx context.Context) (*sam.PacketClient, error) {
	f := c.frontends
	f.mu.Lock()
	weight := f.weight
	f.mu.Unlock()
	cfg := &f.host.cfg
	return sam.Dial(ctx, sam.ClientConfig{
		Addr:         c.config.Addr,
		Dial:         c.config.Dial,
		OnPacket:     c.receive,
		SendStatus:   true,
		OnStatus:     c.pingStatus,
		OnDrain:      c.setDraining,
		OnLeaseSet:   c.setPublished,
		Backend:      cfg.Name,
		Weight:       weight,
		Standby:      cfg.Standby,
		OnHeard:      c.heardByOther,
		PingInterval: min(cfg.HangTimeout/4, pingMost),
		PingTimeout:  cfg.HangTimeout,
	})
}

func (c *frontendConn) connecting() {
	c.frontends.mu.Lock()
	defer c.frontends.mu.Unlock()
	c.draining, c.published = false, 0 // the last session may have set them when it was over
	c.setStateLocked(LinkConnecting)
}

func (c *frontendConn) setStateLocked(state LinkState) {
	if c.state != state {
		c.state, c.since = state, time.Now()
	}
}

// connected takes the frontend into service.
func (c *frontendConn) connected(client *sam.PacketClient) {
	f := c.frontends
	f.host.log.Info("frontend is up", "frontend", c.name())
	f.mu.Lock()
	defer f.mu.Unlock()
	c.client.Store(client)
	c.standby = client.Refuge()
	if name := client.Frontend(); name != "" {
		c.seed = seedOf(name)
	}
	if !f.confirmedLocked(client) {
		f.tellWeightLocked(client)
	}
	c.connects.Add(1)
	c.setStateLocked(LinkUp)
	f.offerLocked(c)
	f.host.isUp()
	close(f.someUp)
	f.someUp = make(chan struct{})
}

// disconnected takes the frontend out of service, and has its peers migrate.
func (c *frontendConn) disconnected() {
	f := c.frontends
	defer f.host.contain("peers of a lost frontend are not moved to others")
	f.mu.Lock()
	c.client.Store(nil)
	c.draining = false
	f.mu.Unlock()
	f.migrateFromLost(c)
}

// failed notes why the frontend is not up, and logs a reason that is new.
func (c *frontendConn) failed(err error) {
	f, state := c.frontends, LinkWaiting
	if refused(err) {
		state = LinkRefused
	}
	f.mu.Lock()
	news := c.reason == nil || c.reason.Error() != err.Error()
	c.reason = err
	c.setStateLocked(state)
	f.mu.Unlock()
	if news {
		f.host.log.Warn("frontend is not up, trying again", "frontend", c.name(), "state", state.String(), "error", err)
	}
}

// receive takes a packet that came in through the frontend, on the goroutine that reads
// the connection. Signatures are checked there, so that each connection has a processor
// core of its own for them. It keeps nothing of p.Data.
func (c *frontendConn) receive(p sam.Packet) {
	f := c.frontends
	defer f.host.contain("one packet is dropped")
	if !c.up() { // the frontend's Destination is not checked yet
		f.host.unclaimed.Add(1)
		return
	}
	c.in.Add(1)
	if p.Protocol != ProtocolStreaming {
		f.host.receiveDatagram(c, p)
		return
	}
	if token, ok := parsePong(p.Data); ok {
		f.pong(c, token)
		return
	}
	if f.host.receiveStream(c, p) {
		f.tellBegan(c, p)
	}
}

// send sends p through the frontend. c may be nil: there is none then.
func (c *frontendConn) send(p sam.Packet) error {
	if c == nil {
		return ErrNoFrontend
	}
	client := c.client.Load()
	if client == nil {
		return ErrNoFrontend // lost just now
	}
	if err := client.Send(p); err != nil {
		c.dropped.Add(1)
		return fmt.Errorf("send by frontend %s: %w", c.name(), err)
	}
	c.out.Add(1)
	return nil
}

// statsLocked leaves out Remotes and Stranded.
func (c *frontendConn) statsLocked() FrontendStats {
	s := FrontendStats{
		Name:     c.config.name(),
		State:    c.state,
		Since:    c.since,
		In:       c.in.Load(),
		Out:      c.out.Load(),
		Dropped:  c.dropped.Load(),
		Hellos:   c.pings.Load(),
		Connects: c.connects.Load(),
		Draining: c.draining,
	}
	if client := c.client.Load(); client != nil {
		s.TellsApart = len(client.IDKey()) > 0
	}
	if c.reason != nil {
		s.Error = c.reason.Error()
	}
	return s
}

// lookupPatience is how long one frontend may take for a lookup before the next is
// asked: a frontend answers within 15 s, whatever its router does.
const lookupPatience = 16 * time.Second

// lookup asks one frontend after the other until one knows the name.
func (f *frontends) lookup(ctx context.Context, name string, withOptions bool) (dest i2p.Destination, options i2p.Mapping, err error) {
	err = ErrNoFrontend
	for _, c := range f.current() {
		client := c.client.Load()
		if client == nil {
			continue
		}
		dest, options, err = lookUpOnce(ctx, client, name, withOptions)
		if err == nil {
			return dest, options, nil
		}
		if ctx.Err() != nil || errors.Is(err, sam.ResultInvalidKey) {
			break
		}
	}
	return i2p.Destination{}, nil, fmt.Errorf("look up %.60q: %w", name, err)
}

func lookUpOnce(ctx context.Context, client *sam.PacketClient, name string, withOptions bool) (dest i2p.Destination, options i2p.Mapping, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookupPatience)
	defer cancel()
	if withOptions {
		return client.LookupOptions(ctx, i2p.HostName(name))
	}
	dest, err = client.Lookup(ctx, i2p.HostName(name))
	return dest, nil, err
}

// reach has the router that will carry a stream look up the LeaseSet of a peer that was
// not heard yet. So a peer without one is known at once; and i2pd 2.58 would not get
// through if the SYN was sent again during the lookup (see migration). Then it waits
// until the peer can take another session, if neighbors begin some too.
func (f *frontends) reach(ctx context.Context, to *streaming.Remote) error {
	if err := f.waitUp(ctx); err != nil {
		return err
	}
	client := f.clientForNew(to.Hash)
	if client == nil {
		return nil
	}
	if _, _, err := lookUpOnce(ctx, client, to.Hash.Base32(), false); errors.Is(err, sam.ResultKeyNotFound) {
		return err
	}
	return f.host.cfg.Neighbors.awaitTurn(ctx, to.Hash)
}

// clientForNew is that of the frontend for a peer that was not heard yet. It is nil if
// the peer was, or no frontend is up.
func (f *frontends) clientForNew(to i2p.Hash) *sam.PacketClient {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.routeLocked(to)
	if p := f.peers.byHash[to]; c == nil || p != nil && !p.joined.IsZero() {
		return nil
	}
	return c.client.Load()
}
