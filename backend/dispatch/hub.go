// Package dispatch lets several backends serve one Destination on Onelease routers. The owner of
// the encrypted sessions runs a Hub, which delivers each decrypted packet to one backend, as the
// frontend of a stock router does. Each backend has a Port. The Port and its streams survive a
// change of owner.
//
//	hub, err := dispatch.NewHub(config) // at the owner, with hub.ServeConn for each connection
//	err = hub.Attach(port)              // in the same process: direct calls
//	err = port.Connect(ctx, dial)       // elsewhere: SAM
//
// This package is unsupported: any release may change, move or delete it.
package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/dispatch/internal/linequeue"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/lru"
)

// Config describes a Hub.
type Config struct {
	// Endpoint holds the encrypted sessions, which must already be restored.
	Endpoint    *endpoint.Endpoint
	Destination i2p.Destination
	// IDKey is the key from which stream IDs are derived. All owners use the same key.
	IDKey []byte
	// BackendName has the same meaning as in sam.ServerConfig.
	BackendName func(net.Conn) (string, error)
	// OrphanTimeout is how long a backend may be detached before its streams are reset.
	OrphanTimeout time.Duration
	// RoundTrips returns the current round trip to each machine with a frontend. It is nil without a cluster.
	RoundTrips func() map[string]time.Duration
	// ContinuesDownloads, if set, reports whether the owner's backend is the heir of downloads. Otherwise they are reset.
	ContinuesDownloads func() bool
	// InDoubt, if set, reports whether another backend may be the owner.
	InDoubt func() bool
	// IsSoleOwner reports whether no other owner, earlier or later, can be getting visitors. It is nil without a cluster.
	IsSoleOwner func() bool
	// Drops may be shared with earlier Hubs and with Ports.
	Drops *Drops
	Log   *slog.Logger
}

// Drops counts the packets lost between an Endpoint and its backends.
type Drops struct{ noBackend, noOwner, backlog, taken atomic.Uint64 }

// AddTo adds the counts to those of endpoint.Endpoint.Drops.
func (d *Drops) AddTo(byReason map[string]uint64) {
	byReason["no_backend"] = d.noBackend.Load()
	byReason["no_owner"] = d.noOwner.Load()
	byReason["backend_backlog"] = d.backlog.Load()
	byReason["stream_taken"] = d.taken.Load()
}

// A Hub distributes an Endpoint's packets among backends. It implements endpoint.User, and is safe
// for concurrent use.
type Hub struct {
	config  Config
	server  *sam.Server
	ids     *affinity.IDs
	streams streamTable
	permits permitTable
	pacer   pacer
	line    linequeue.Detector
	stop    context.CancelFunc
	wg      sync.WaitGroup

	confirmedAt time.Time // the last sweep at which the ownership was not in doubt; used only by sweep

	heirMu sync.Mutex // orders the announcements of isHeir
	isHeir atomic.Bool

	mu         sync.Mutex
	localPorts map[string]*Port // by session
	// A session whose Destination is unknown is assigned a number, which backends use to refer to
	// it.
	anonymousPeers  lru.Cache[uint32, *endpoint.Peer]
	lastAnonymousID uint32
}

// sweepInterval is how often a Hub judges its line, and looks for streams that have lost their backend.
const sweepInterval = 500 * time.Millisecond

// NewHub attaches a Hub to the Endpoint.
func NewHub(c Config) (*Hub, error) {
	h := &Hub{
		config:     c,
		localPorts: map[string]*Port{},
		pacer:      pacer{dropped: &c.Drops.backlog, queues: map[endpoint.Path]*queue{}},
	}
	h.server = sam.NewServer(sam.ServerConfig{Router: h, BackendName: c.BackendName, Logger: c.Log})
	var err error
	h.ids, err = affinity.NewIDs(c.IDKey)
	if err == nil {
		err = h.server.SetIDKey(c.IDKey)
	}
	if err != nil {
		return nil, err
	}
	h.streams.init(c.Endpoint)
	h.permits.init()
	h.updateHeir()
	c.Endpoint.Attach(h)
	var ctx context.Context
	ctx, h.stop = context.WithCancel(context.Background())
	h.wg.Go(func() {
		for c.Endpoint.Ready(ctx) == nil && beat.Sleep(ctx, sweepInterval) {
			if c.RoundTrips != nil {
				h.line.Update(time.Now(), c.RoundTrips())
			}
			h.sweep(time.Now())
		}
	})
	return h, nil
}

// Close detaches all backends. Their streams stay open, for the next owner.
func (h *Hub) Close() {
	h.stop()
	h.wg.Wait()
	for _, p := range h.ports() {
		h.returnOrphans(p)
		p.Detach()
	}
	h.server.Close()
	h.pacer.close()
}

// SaveStreams stores all records of streams now. The owner calls it before its sessions pass to another.
func (h *Hub) SaveStreams() { h.streams.saveDue(nil, time.Now()) }

// Merge adds the streams among an earlier owner's values; see endpoint.Endpoint.Merge.
func (h *Hub) Merge(values map[uint64][]byte) {
	for key, value := range values {
		id, isRecord := ratchet.RecordID(key)
		if !isRecord {
			continue
		}
		if record, err := streamrecord.Parse(value); err == nil { // other records describe no stream
			h.streams.merge(id, record)
		}
	}
}

// ServeConn serves an authenticated backend, and closes conn.
func (h *Hub) ServeConn(conn net.Conn) { h.server.ServeConn(conn) }

// Sessions describes the attached backends.
func (h *Hub) Sessions() []sam.SessionInfo { return h.server.Sessions() }

// Attach connects a Port of this process, until Port.Detach or Close.
func (h *Hub) Attach(p *Port) error {
	local, err := h.server.AttachLocal(p.name, p.standby, p.user.Receive)
	if err != nil {
		return err
	}
	h.mu.Lock()
	h.localPorts[local.ID()] = p
	h.mu.Unlock()
	a := &attachment{hub: h, local: local}
	a.heir.Store(new(h.heirEvent().Type))
	if err := p.attach(a, h.config.IDKey); err != nil {
		h.detach(local)
		return err
	}
	return nil
}

func (h *Hub) detach(local *sam.Local) {
	local.Close()
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.localPorts, local.ID())
}

func (h *Hub) ports() []*Port {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Values(h.localPorts))
}

// sweep asks a local backend to reset or continue the streams of lost backends. The visitors of those streams
// would otherwise wait for minutes.
func (h *Hub) sweep(now time.Time) {
	h.pacer.sweep(now)
	h.updateHeir()

	attached := map[string]bool{}
	for _, s := range h.server.Sessions() {
		attached[s.ID] = true
	}
	h.streams.saveDue(attached, now)
	h.permits.forgetLostWitnesses(attached, now)
	for _, p := range h.ports() {
		if a := p.current.Load(); a != nil && a.hub == h {
			p.handleEvent(a, h.heirEvent())
			h.handleOrphans(p, a, attached, now)
			return
		}
	}
}

// Receive implements endpoint.User.
func (h *Hub) Receive(in endpoint.Packet) {
	p := sam.Packet{FromPort: in.FromPort, ToPort: in.ToPort, Protocol: in.Protocol, Data: in.Data, Via: in.Peer}
	if adopter := h.streams.adopterOf(&p); adopter != nil {
		adopter.Receive(p)
		return
	}
	if !h.admit(&p) {
		return
	}

	p.LineFull = h.line.IsFull()
	var known bool
	p.Sender, known = in.Peer.Destination()
	if !known {
		h.mu.Lock()
		h.lastAnonymousID = max(h.lastAnonymousID+1, 1)
		p.Anonymous = h.lastAnonymousID
		h.anonymousPeers.Put(p.Anonymous, in.Peer)
		h.mu.Unlock()
	}
	if h.server.Deliver(p) == 0 {
		h.config.Drops.noBackend.Add(1)
	}
}

// Active implements endpoint.User.
func (h *Hub) Active(peer i2p.Hash) bool {
	return h.streams.has(peer) || slices.ContainsFunc(h.ports(), func(p *Port) bool { return p.user.Active(peer) })
}

// Moved implements endpoint.User.
func (h *Hub) Moved(peer i2p.Hash, lost time.Time) {
	for _, p := range h.ports() {
		p.user.Moved(peer, lost)
	}
	h.server.Notify(sam.PeerEvent{Type: sam.PeerMoved, Peer: peer, Age: time.Since(lost)})
}

// PeerEvent implements sam.PeerRouter.
func (h *Hub) PeerEvent(session, backend string, e sam.PeerEvent) {
	path := h.config.Endpoint.Path(e.Peer, int(e.Path))
	reply := func(t sam.PeerEventType) { h.server.Notify(sam.PeerEvent{Type: t, Peer: e.Peer, Path: e.Path}) }
	switch e.Type {
	case sam.PeerReroute:
		path.Reroute()
	case sam.PeerOpen:
		if path.Open() {
			reply(sam.PeerOpened)
		}
	case sam.PeerMeasured:
		round := endpoint.Round{RTT: e.RTT, Rate: float64(e.Rate), Loss: float64(e.Loss) / 1000, Saturated: e.Saturated}
		if changed, chosen := path.Measured(round); chosen {
			reply(sam.PeerSwitched)
		} else if changed {
			reply(sam.PeerChanged)
		}
	case sam.PeerDone:
		h.config.Endpoint.ExpectSilence(e.Peer)
	case sam.PeerIdentified:
		h.mu.Lock()
		peer, _ := h.anonymousPeers.Get(e.ID)
		h.mu.Unlock()
		h.config.Endpoint.Identify(peer, e.Peer)
	case sam.PeerStream:
		if len(e.Record) == 0 {
			h.streams.remove(session, e.ID)
		} else {
			h.streams.claim(h.claimant(session, backend, e.ID), e.ID, e.Record)
			h.beginPermit(e.Record)
		}
	case eventNoted:
		if h.permits.noted(session, synOf(e)) {
			h.permit(synOf(e))
		}
	case eventHeir: // only a cluster's own backends ask, and each of them may become the owner
		h.permits.addWitness(session)
		h.announceHeir()
	}
}

// claimant describes a backend that claims the stream id.
func (h *Hub) claimant(session, backend string, id uint32) claimant {
	c := claimant{session: session, hasTag: h.ids.Tag(id) == affinity.Tag(backend)}
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := h.localPorts[session]; p != nil {
		c.local = p.user
	}
	return c
}

// Destination implements sam.Router.
func (h *Hub) Destination() (i2p.Destination, bool) { return h.config.Destination, true }

// Send implements sam.Router.
func (h *Hub) Send(p sam.Packet) (err error) {
	switch {
	case p.Protocol == sam.ProtocolStreaming && h.streams.isTaken(p.Data):
		h.config.Drops.taken.Add(1)
	case p.Protocol == sam.ProtocolStreaming:
		h.line.Sent(p.Data)
		err = h.pacer.send(h.config.Endpoint.Path(p.Peer.Hash(), int(p.Path)), payloadOf(&p))
	default:
		err = h.config.Endpoint.Deliver(p.Peer.Hash(), payloadOf(&p))
	}
	if err == nil && p.ID != 0 {
		h.server.Status(p.ID, nil)
	}
	return err
}

func payloadOf(p *sam.Packet) payload.Payload {
	return payload.Payload{FromPort: p.FromPort, ToPort: p.ToPort, Protocol: p.Protocol, Data: p.Data}
}

// Lookup implements sam.Router.
func (h *Hub) Lookup(ctx context.Context, name string) (i2p.Destination, error) {
	dest, _, err := h.LookupOptions(ctx, name)
	return dest, err
}

// LookupOptions implements sam.OptionsRouter.
func (h *Hub) LookupOptions(ctx context.Context, name string) (i2p.Destination, i2p.Mapping, error) {
	return Lookup(ctx, h.config.Endpoint, name)
}

// Lookup finds a Destination by its b32 or b33 address. Onelease routers have no address book.
func Lookup(ctx context.Context, e *endpoint.Endpoint, name string) (i2p.Destination, i2p.Mapping, error) {
	hash, err := findName(ctx, e, name)
	if err != nil {
		return i2p.Destination{}, nil, fmt.Errorf("look up %.60q: %w", name, err)
	}
	ls := e.LeaseSet(hash)
	if ls == nil {
		return i2p.Destination{}, nil, fmt.Errorf("look up %.60q: %w", name, sam.ResultKeyNotFound)
	}
	return ls.Destination, ls.Options, nil
}

// findName is like Find for an address, and returns the Destination's hash.
func findName(ctx context.Context, e *endpoint.Endpoint, name string) (i2p.Hash, error) {
	if blind.IsAddress(name) {
		hash, err := e.FindPrivate(ctx, name)
		return hash, withResult(err)
	}
	hash, err := i2p.ParseBase32(i2p.HostName(name))
	if err != nil {
		return hash, fmt.Errorf("no hosts file or subscription has this name, and Onelease routers have no address book: %w", sam.ResultKeyNotFound)
	}
	return hash, Find(ctx, e, hash)
}

// Find is like Endpoint.Find, but returns SAM errors.
func Find(ctx context.Context, e *endpoint.Endpoint, peer i2p.Hash) error {
	return withResult(e.Find(ctx, peer))
}

func withResult(err error) error {
	if errors.Is(err, i2p.ErrNotFound) || errors.Is(err, blind.ErrNotAuthorized) {
		return fmt.Errorf("%w: %w", sam.ResultKeyNotFound, err)
	}
	return err
}

var (
	_ endpoint.User     = (*Hub)(nil)
	_ sam.Router        = (*Hub)(nil)
	_ sam.OptionsRouter = (*Hub)(nil)
	_ sam.PeerRouter    = (*Hub)(nil)
)
