package backend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/affinity"
	"github.com/onelease/onelease/internal/fault"
)

// A Host is one Destination as a service sees it: its streams and PacketConns, and the
// transport that takes their packets to routers. Its methods may be called by many
// goroutines.
type Host struct {
	cfg       Config
	log       *slog.Logger
	transport transport
	self      atomic.Pointer[self]         // nil until the Destination is known
	ids       atomic.Pointer[affinity.IDs] // nil until a frontend tells named backends apart
	ready     chan struct{}                // closed when the transport is up for the first time
	readyOnce sync.Once
	stop      chan struct{} // closed when Run ends

	unclaimed, invalid, overflow atomic.Uint64
	faults                       fault.Log

	mu      sync.Mutex
	running bool
	weight  int  // see SetWeight
	listens bool // a port was opened
	health  health

	ports    portTable
	loopback loopback
	tunnels  udpTunnels
}

// A transport takes packets between a Host and its peers. There are three: frontends, whose routers
// hold the encrypted sessions with peers; ownRouters, where this Host has the sessions to itself; and
// viaOwner, where it shares them with other backends.
type transport interface {
	// run keeps the transport up. When serving has ended it begins nothing new; the
	// Host's last packets go out until sending ends.
	run(serving, sending context.Context)
	// waitUp waits until packets can be sent.
	waitUp(ctx context.Context) error

	// sendStream and sendDatagram send to a peer that was heard, or reached.
	sendStream(to *streaming.Remote, fromPort, toPort uint16, packet []byte) error
	sendDatagram(p sam.Packet, to i2p.Hash) error
	// heardStream, heardDatagram and heardRaw are called for each packet that came in,
	// with the via that the transport gave to Host.receiveStream or receiveDatagram. The
	// sender is nil if a datagram only claims to be from that hash.
	heardStream(from *streaming.Remote, via any)
	heardDatagram(via any, from i2p.Hash, sender *datagram.Sender, port uint16) *Addr
	heardRaw(via any)

	// sender returns the Destination that is remembered for a hash, or nil. With verified
	// set it is one that has signed. remember adds one that was looked up.
	sender(hash i2p.Hash, verified bool) *datagram.Sender
	remember(*datagram.Sender)
	// lookup resolves a b32 address or a host name, with the options of the LeaseSet if
	// they are wanted and can be had.
	lookup(ctx context.Context, name string, options bool) (i2p.Destination, i2p.Mapping, error)
	// reach prepares the first packet to a peer.
	reach(ctx context.Context, to *streaming.Remote) error

	// setShare sets the Host's share of new streams, and hasWeight reports whether that is
	// in force: see Config.Weight.
	setShare(weight int, healthy bool)
	hasWeight(weight int) bool
	// stats adds the figures of routers and peers.
	stats(*Stats)
}

// NewHost returns a Host that does nothing until Run. An error is ErrConfig.
func NewHost(cfg Config) (*Host, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	h := &Host{
		cfg:     cfg,
		log:     cfg.Logger.With("part", "backend"),
		ready:   make(chan struct{}),
		stop:    make(chan struct{}),
		weight:  cfg.Weight,
		tunnels: newUDPTunnels(),
	}
	if !cfg.Destination.IsZero() {
		if err := h.adopt(cfg.Destination); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrConfig, err)
		}
	}
	switch {
	case cfg.Owner != nil:
		h.transport = newViaOwner(h)
	case cfg.Endpoint != nil:
		h.transport = newOwnRouters(h, cfg.Endpoint)
	default:
		h.transport = newFrontends(h)
	}
	return h, nil
}

// Run connects to the frontends and stays connected until ctx ends, which is no
// error. All PacketConns are closed then, and all streams reset: before the
// connections, which carry the resets. It can be called once.
func (h *Host) Run(ctx context.Context) error {
	h.mu.Lock()
	again := h.running
	h.running = true
	h.mu.Unlock()
	if again {
		return errors.New("backend: Run was already called: create a new Host")
	}
	defer h.cfg.Neighbors.join(h)()
	sending, stopSending := context.WithCancel(context.WithoutCancel(ctx))
	defer stopSending()
	var group sync.WaitGroup
	group.Go(func() { h.transport.run(ctx, sending) })
	<-ctx.Done()
	close(h.stop)
	h.ports.closeAll()
	if stack := h.stack(); stack != nil {
		stack.Close()
	}
	stopSending()
	group.Wait()
	return nil
}

// isUp is called by the transport whenever it comes up.
func (h *Host) isUp() { h.readyOnce.Do(func() { close(h.ready) }) }

// WaitReady waits until a first frontend is up and, with Config.Credentials,
// these have a permission to sign, or fails with ctx or the Host.
func (h *Host) WaitReady(ctx context.Context) error {
	select {
	case <-h.ready:
		return h.waitPermission(ctx)
	case <-h.stop:
		return net.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("wait for a frontend: %w", context.Cause(ctx))
	}
}

// waitPermission waits until Credentials can sign. The Destination is known.
func (h *Host) waitPermission(ctx context.Context) error {
	if h.cfg.Credentials == nil {
		return nil
	}
	for {
		changed := h.cfg.Credentials.Changed()
		_, err := h.self.Load().newest()
		if err == nil {
			return nil
		}
		select {
		case <-changed:
		case <-h.stop:
			return net.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("wait for a delegation: %w; %w", err, context.Cause(ctx))
		}
	}
}

// contain is deferred wherever a peer can cause something in a Host: by its packets, by
// what frontends report of it, and by timers that run out for it. A panic there is a bug;
// it costs what is being done for that peer, and neither the process nor the other peers
// (streaming.Stats.Faults has the panics within streams). So the locks below are released
// by a defer, but for those that guard a plain assignment.
func (h *Host) contain(cost string) {
	if v := recover(); v != nil {
		h.faults.Note(h.log, v, cost)
	}
}

// Destination is the one that all frontends serve; zero until it is known,
// which it is after WaitReady.
func (h *Host) Destination() i2p.Destination {
	if s := h.self.Load(); s != nil {
		return s.Destination
	}
	return i2p.Destination{}
}

// Logger is Config.Logger.
func (h *Host) Logger() *slog.Logger { return h.cfg.Logger }

// Stats is a snapshot.
func (h *Host) Stats() Stats {
	s := Stats{
		Destination: h.Destination(),
		Name:        h.cfg.Name, Standby: h.cfg.Standby,
		Unclaimed: h.unclaimed.Load(),
		Invalid:   h.invalid.Load(),
		Overflow:  h.overflow.Load(),
		Faults:    h.faults.Count(),
	}
	if self := h.self.Load(); self != nil {
		s.SignsUntil, s.Unsigned = self.until(), self.unsigned.Load()
	}
	if stack := h.stack(); stack != nil {
		s.Streams = stack.Stats()
	}
	h.transport.stats(&s)
	return s
}

// A LinkState is the state of the link to one frontend:
//
//	connecting --> up --> waiting --> connecting ...
//	     \--> waiting (no answer) / refused (cannot be used) --> connecting ...
type LinkState uint8

const (
	// LinkConnecting is dialling or in the handshake.
	LinkConnecting LinkState = iota
	// LinkUp carries packets.
	LinkUp
	// LinkWaiting was lost, or could not be connected, and is tried again soon.
	LinkWaiting
	// LinkRefused is to a frontend that cannot be used, mostly because it serves
	// another Destination. It is tried again from time to time.
	LinkRefused
)

var linkStates = [...]string{"connecting", "up", "waiting", "refused"}

// String is the name of s.
func (s LinkState) String() string {
	if int(s) < len(linkStates) {
		return linkStates[s]
	}
	return fmt.Sprintf("link state %d", uint8(s))
}

// MarshalText is String, for status pages.
func (s LinkState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Stats is a snapshot of a Host. All counts are since NewHost, but for
// Remotes and Stranded, which are as of now.
type Stats struct {
	// Destination is zero until it is known.
	Destination i2p.Destination
	// Name and Standby are Config's. Weight is what frontends are told: 0 while
	// nothing new is wanted. Without a Name it means nothing.
	Name      string
	Weight    int
	Standby   bool
	Frontends []FrontendStats
	// Remotes is the number of remotes that are remembered.
	Remotes int
	// Stranded is the number of remotes that lost their frontend and were not heard
	// since.
	Stranded int
	// Lost counts the remotes that lost their frontend; Moved those that came in by
	// another frontend than before, after a loss or not; Stalled those that were not
	// heard in time after a loss.
	Lost, Moved, Stalled uint64
	// Streams are the streams' own figures; zero if there can be none.
	Streams streaming.Stats
	// Stalls are of streams whose remote's frontend was lost.
	Stalls StallStats
	// SignsUntil is when the permission of the newest signing key ends, which may
	// be over; zero if there is none or the Destination's own key signs.
	SignsUntil time.Time
	// Unsigned counts missing signatures, since there was no permission or only an
	// expired one: streams that were not begun or accepted, datagrams and pings that
	// were not sent, and streams that ended for that reason.
	Unsigned uint64
	// Unclaimed counts packets without a PacketConn or stream, Invalid those that are
	// malformed or have a wrong signature. Overflow counts those that came when their
	// PacketConn's buffer was full, and datagrams to a remote whose frontend had to be
	// found first, if they found no room to wait or no frontend then.
	Unclaimed, Invalid, Overflow uint64
	// Faults counts panics outside of streams, which are bugs: each cost a packet, or one
	// action for one remote. Streams.Faults has the others.
	Faults uint64
}

// FrontendStats is the state of one frontend, as this backend sees it.
type FrontendStats struct {
	Name  string
	State LinkState
	// Since is when the link came into its State.
	Since time.Time
	// Error is why the link was last lost or refused; empty if it never was.
	Error string
	// In and Out count packets, Dropped those that were to go out and that the
	// link did not take.
	In, Out, Dropped uint64
	// Hellos counts the pings to remotes of lost frontends that went out here.
	Hellos uint64
	// Connects counts how often the link came up.
	Connects uint64
	// Draining says that the frontend's router is to be stopped: its remotes are moved
	// to other frontends, and served until they are there.
	Draining bool
	// TellsApart says that the frontend gives each packet to one of the backends that
	// have names; one of an earlier version gives them all packets.
	TellsApart bool
	// Remotes is the number of remotes that are answered here, and Stranded of those
	// that came from a lost frontend and were not heard here yet.
	Remotes, Stranded int
}
