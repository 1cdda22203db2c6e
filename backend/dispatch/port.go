package dispatch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/pluginwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/firstdata"
)

// ErrDetached means that a Port has no Hub. It is temporary, and matches backend.ErrNoFrontend.
var ErrDetached = fmt.Errorf("not attached to the Destination's owner: %w", pluginwire.ErrNoFrontend)

// A User is the backend behind a Port. Its methods must not block.
type User interface {
	// Receive handles a packet. Via is its *endpoint.Peer, or nil if the Hub is remote.
	Receive(sam.Packet)
	// Active and Moved have the same meaning as in endpoint.User.
	Active(peer i2p.Hash) bool
	Moved(peer i2p.Hash, lost time.Time)
	// PathOpened, PathChanged and EndOrphans have the same meaning as in streaming.Stack.
	PathOpened(peer i2p.Hash, n int)
	PathChanged(peer i2p.Hash, n int, chosen bool)
	EndOrphans(records map[uint32][]byte)
	// SetIDKey is called before the backend gets streams from a Hub.
	SetIDKey(key []byte) error
}

// A Port connects one backend to the current Hub. It is safe for concurrent use after Bind.
type Port struct {
	name    string
	standby bool
	user    User
	drops   *Drops
	current atomic.Pointer[attachment] // nil while detached; set with mu held

	downloads *download.Backend // see EnableDownloads
	gate      firstdata.Gate
	noted     notedSYNs

	mu       sync.Mutex
	attached chan struct{} // closed and replaced by attach
	weight   int
	healthy  bool
	ports    map[uint16]bool
	records  map[uint32][]byte // records of the open streams
}

// An attachment is a Port's connection to a Hub. For a Hub in this process, hub and local are set.
// For a remote Hub, client is set.
type attachment struct {
	hub    *Hub
	local  *sam.Local
	client *sam.PacketClient
	// abort closes the client after a state update could not be sent. The next attachment sends the
	// full state.
	abort context.CancelCauseFunc
	heir  atomic.Pointer[sam.PeerEventType] // see heirAnswer
}

// NewPort returns a detached Port.
func NewPort(drops *Drops) *Port {
	p := &Port{drops: drops, attached: make(chan struct{}), records: map[uint32][]byte{}}
	p.noted.init()
	return p
}

// Bind sets the backend. It must be called once, before any other method.
func (p *Port) Bind(name string, standby bool, user User) {
	p.name = name
	p.standby = standby
	p.user = user
}

// pingInterval is the interval between pings to a remote Hub. It is well below 2 s, the silence
// after which a Hub stops sending new visitors to a backend.
const pingInterval = 500 * time.Millisecond

// hubTimeout is how long a remote Hub may be silent. It allows for a full line, and delays no failover, since the
// leader announces the next owner.
const hubTimeout = 10 * time.Second

// Connect attaches to a remote Hub, until ctx is canceled or the connection fails.
func (p *Port) Connect(ctx context.Context, dial func(context.Context) (net.Conn, error)) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	a := &attachment{abort: abort}
	client, err := sam.Dial(ctx, sam.ClientConfig{
		Dial:         dial,
		Backend:      p.name,
		Standby:      p.standby,
		PingInterval: pingInterval,
		PingTimeout:  hubTimeout,
		OnPacket:     p.user.Receive,
		OnPeer:       func(e sam.PeerEvent) { p.handleEvent(a, e) },
	})
	if err != nil {
		return err
	}
	defer client.Close()
	a.client = client
	if err := p.attach(a, client.IDKey()); err != nil {
		return err
	}
	defer p.current.CompareAndSwap(a, nil)
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-client.Done():
		return client.Err()
	}
}

// handleEvent handles an event from the Hub of an attachment.
func (p *Port) handleEvent(a *attachment, e sam.PeerEvent) {
	switch e.Type {
	case sam.PeerMoved:
		p.user.Moved(e.Peer, time.Now().Add(-e.Age))
	case sam.PeerOpened:
		p.user.PathOpened(e.Peer, int(e.Path))
	case sam.PeerChanged, sam.PeerSwitched:
		p.user.PathChanged(e.Peer, int(e.Path), e.Type == sam.PeerSwitched)
	case eventHeir, eventNoHeir:
		p.setHeir(a, e.Type)
	case eventTaken:
		p.disown(e.ID, e.Record)
	case eventNote:
		p.note(a, synOf(e))
	case eventPermit:
		p.gate.Permit(synOf(e))
	}
}

var errReplaced = errors.New("the backend is attached to another owner")

// attach registers the backend's open streams with a new Hub, and makes the streams retransmit. It
// fails if the Port is attached to a local Hub, which takes precedence.
func (p *Port) attach(a *attachment, idKey []byte) error {
	if err := p.user.SetIDKey(idKey); err != nil {
		return err
	}
	p.mu.Lock()
	switch old := p.current.Load(); {
	case old == nil:
	case old.local != nil:
		p.mu.Unlock()
		return errReplaced
	default:
		old.abort(errReplaced)
	}
	p.current.Store(a)
	p.sendShareLocked()
	if p.downloads != nil && a.client != nil {
		p.Notify(sam.PeerEvent{Type: eventHeir})
	}
	records := maps.Clone(p.records)
	for id, record := range records {
		p.sendRecordLocked(id, record)
	}
	close(p.attached)
	p.attached = make(chan struct{})
	p.mu.Unlock()
	now := time.Now()
	notified := map[i2p.Hash]bool{}
	for _, record := range records {
		if peer, err := streaming.RecordPeer(record); err == nil && !notified[peer] {
			notified[peer] = true
			p.user.Moved(peer, now)
		}
	}
	return nil
}

// Detach undoes Hub.Attach.
func (p *Port) Detach() {
	if a := p.current.Load(); a != nil && a.local != nil && p.current.CompareAndSwap(a, nil) {
		a.hub.detach(a.local)
	}
}

// Attached reports whether the Port has a Hub.
func (p *Port) Attached() bool { return p.current.Load() != nil }

// Wait waits until packets can be sent.
func (p *Port) Wait(ctx context.Context) error {
	for {
		p.mu.Lock()
		a := p.current.Load()
		attached := p.attached
		p.mu.Unlock()
		if a != nil && a.hub != nil {
			return a.hub.config.Endpoint.Ready(ctx)
		} else if a != nil && a.client.Err() == nil {
			return nil
		}
		select {
		case <-attached:
		case <-ctx.Done():
			return fmt.Errorf("wait for the Destination's owner: %w", context.Cause(ctx))
		}
	}
}

// Send sends a packet to its Peer, whose hash is given. It does not block.
func (p *Port) Send(packet sam.Packet, to i2p.Hash) error {
	err := ErrDetached
	if a := p.current.Load(); a != nil && a.hub != nil {
		a.local.Sending(packet, to)
		if packet.Protocol == sam.ProtocolStreaming {
			a.hub.line.Sent(packet.Data)
		}
		return a.hub.config.Endpoint.Path(to, int(packet.Path)).Deliver(payloadOf(&packet))
	} else if a != nil {
		err = a.client.Send(packet)
	}
	if err != nil {
		p.drops.noOwner.Add(1)
	}
	return err
}

// maxQueueDelay is how long packets may wait for the connection to a remote Hub. Further data waits in
// its stream, where it neither times out nor is sent twice.
const maxQueueDelay = 250 * time.Millisecond

// Admit is like endpoint.Path.Admit. For a remote Hub, which paces the packets itself, it covers only
// the connection.
func (p *Port) Admit(peer i2p.Hash, n uint8, burst bool) time.Duration {
	switch a := p.current.Load(); {
	case a == nil:
		return 0
	case a.hub != nil:
		return a.hub.config.Endpoint.Path(peer, int(n)).Admit(burst)
	case a.client.QueueDelay() > maxQueueDelay:
		return maxQueueDelay / 2
	}
	return 0
}

// Lookup resolves a b32 address at the Hub.
func (p *Port) Lookup(ctx context.Context, name string) (i2p.Destination, i2p.Mapping, error) {
	switch a := p.current.Load(); {
	case a == nil:
		return i2p.Destination{}, nil, ErrDetached
	case a.hub != nil:
		return a.hub.LookupOptions(ctx, name)
	default:
		return a.client.LookupOptions(ctx, i2p.HostName(name))
	}
}

// Notify passes an event to the Hub, if there is one.
func (p *Port) Notify(e sam.PeerEvent) {
	if a := p.current.Load(); a != nil && a.hub != nil {
		a.hub.PeerEvent(a.local.ID(), p.name, e)
	} else if a != nil {
		if err := a.client.Notify(e); err != nil && e.Type == sam.PeerStream {
			a.abort(err)
		}
	}
}

// OpenPath is like endpoint.Path.Open. A remote Hub answers later, through User.PathOpened.
func (p *Port) OpenPath(peer i2p.Hash, n uint8) bool {
	if a := p.current.Load(); a != nil && a.hub != nil {
		return a.hub.config.Endpoint.Path(peer, int(n)).Open()
	}
	p.Notify(sam.PeerEvent{Type: sam.PeerOpen, Peer: peer, Path: n})
	return false
}

// Measured is like endpoint.Path.Measured. A remote Hub answers later, through User.PathChanged.
func (p *Port) Measured(peer i2p.Hash, n uint8, r endpoint.Round) (changed, chosen bool) {
	if a := p.current.Load(); a != nil && a.hub != nil {
		return a.hub.config.Endpoint.Path(peer, int(n)).Measured(r)
	}
	p.Notify(sam.PeerEvent{
		Type:      sam.PeerMeasured,
		Peer:      peer,
		Path:      n,
		RTT:       r.RTT,
		Rate:      int(r.Rate),
		Loss:      int(1000 * r.Loss),
		Saturated: r.Saturated,
	})
	return false, false
}

// SaveStream stores a stream's record, and sends it to the Hub. Use it as streaming.Config.Save.
func (p *Port) SaveStream(id uint32, record []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if record == nil {
		delete(p.records, id)
		p.Notify(sam.PeerEvent{Type: sam.PeerStream, ID: id})
		return
	}

	// Each repetition would make a Hub postpone storing the record.
	isRepeated := bytes.Equal(p.recordForHub(p.records[id]), p.recordForHub(record))
	p.records[id] = record
	if !isRepeated {
		p.sendRecordLocked(id, record)
	}
}

func (p *Port) sendRecordLocked(id uint32, record []byte) {
	if record = p.recordForHub(record); record != nil {
		p.Notify(sam.PeerEvent{Type: sam.PeerStream, ID: id, Record: record})
	}
}

// SetShare sets the backend's weight and health, like sam.PacketClient.SetPortShare, for this Hub and
// later ones.
func (p *Port) SetShare(weight int, healthy bool, ports map[uint16]bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.weight = weight
	p.healthy = healthy
	p.ports = ports
	p.sendShareLocked()
}

func (p *Port) sendShareLocked() {
	if a := p.current.Load(); a != nil && a.local != nil {
		a.local.SetPortShare(p.weight, p.healthy, p.ports)
	} else if a != nil {
		if err := a.client.SetPortShare(p.weight, p.healthy, p.ports); err != nil {
			a.abort(err)
		}
	}
}

// Weight returns the weight that is in effect at the Hub, or 0 while there is no Hub.
func (p *Port) Weight() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch a := p.current.Load(); {
	case a == nil:
		return 0
	case a.client != nil:
		return a.client.Weight()
	}
	return p.weight
}
