package host

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/internal/lru"
)

// viaOwner is the transport of one of several backends on Onelease routers. The Destination's owner
// is this process or another, and may change while streams are open. While another process is the
// owner, the local Endpoint has no peers.
type viaOwner struct {
	viaEndpoint
	port *dispatch.Port

	mu          sync.Mutex
	lookupCache lru.Cache[i2p.Hash, *datagram.Sender] // Destinations that were looked up; avoids a lookup for each reply to a Datagram3
}

// A remoteSession is the via value for a packet that was forwarded by an owner in another process.
// It holds the packet's sam.Packet.Anonymous field.
type remoteSession uint32

func newViaOwner(h *Host) *viaOwner {
	o := &viaOwner{viaEndpoint: viaEndpoint{h, h.cfg.Endpoint}, port: h.cfg.Owner}
	o.port.Bind(h.cfg.Name, h.cfg.Standby, o)
	h.markUp()
	return o
}

func (o *viaOwner) run(_, sendCtx context.Context) {
	<-sendCtx.Done()
	o.port.SetShare(0, true, nil)
	o.port.Detach()
}

func (o *viaOwner) waitUp(ctx context.Context) error { return o.port.Wait(ctx) }

// Receive implements dispatch.User.
func (o *viaOwner) Receive(p sam.Packet) {
	if p.Via == nil {
		p.Via = remoteSession(p.Anonymous)
	}
	o.host.receive(p.Via, p)
}

// Moved implements dispatch.User.
func (o *viaOwner) Moved(peer i2p.Hash, lost time.Time) {
	if stack := o.host.stack(); stack != nil {
		stack.Nudge(peer, lost)
	}
}

// PathOpened implements dispatch.User.
func (o *viaOwner) PathOpened(peer i2p.Hash, n int) {
	if stack := o.host.stack(); stack != nil {
		stack.PathOpened(peer, n)
	}
}

// PathChanged implements dispatch.User.
func (o *viaOwner) PathChanged(peer i2p.Hash, n int, chosen bool) {
	if stack := o.host.stack(); stack != nil {
		stack.PathChanged(peer, n, chosen)
	}
}

// EndOrphans implements dispatch.User.
func (o *viaOwner) EndOrphans(records map[uint32][]byte) {
	if stack := o.host.stack(); stack != nil {
		stack.EndOrphans(records)
	}
}

// SetIDKey implements dispatch.User.
func (o *viaOwner) SetIDKey(key []byte) error { return o.host.adoptKey(key) }

func (o *viaOwner) noteStream(from *streaming.Remote, via any) {
	if session, remote := via.(remoteSession); !remote {
		o.viaEndpoint.noteStream(from, via)
	} else if session != 0 {
		o.port.Notify(sam.PeerEvent{Type: sam.PeerIdentified, Peer: from.Hash, ID: uint32(session)})
	}
}

func (o *viaOwner) sendStream(to *streaming.Remote, path uint8, fromPort, toPort uint16, packet []byte) error {
	return o.port.Send(sam.Packet{
		Peer:     to.Destination,
		Path:     path,
		FromPort: fromPort,
		ToPort:   toPort,
		Protocol: ProtocolStreaming,
		Data:     packet,
	}, to.Hash)
}

func (o *viaOwner) sendDatagram(p sam.Packet, to i2p.Hash) error { return o.port.Send(p, to) }

func (o *viaOwner) reach(ctx context.Context, to *streaming.Remote) error {
	if err := o.waitUp(ctx); err != nil {
		return err
	}
	if _, _, err := o.port.Lookup(ctx, to.Hash.Base32()); errors.Is(err, sam.ResultKeyNotFound) || errors.Is(err, i2p.ErrUnsupported) {
		return err
	}
	return nil // the SYN is retransmitted, to the next owner if necessary
}

func (o *viaOwner) lookup(ctx context.Context, name string, _ bool) (i2p.Destination, i2p.Mapping, error) {
	return o.port.Lookup(ctx, name)
}

func (o *viaOwner) sender(hash i2p.Hash, verified bool) *datagram.Sender {
	if s := o.viaEndpoint.sender(hash, verified); s != nil || verified {
		return s
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	s, _ := o.lookupCache.Get(hash)
	return s
}

func (o *viaOwner) remember(s *datagram.Sender) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lookupCache.Put(s.Hash, s)
}

func (o *viaOwner) setShare(s share) { o.port.SetShare(s.weight, !s.unhealthy, s.ports) }

func (o *viaOwner) hasWeight(weight int) bool { return o.port.Weight() == weight }

func (o *viaOwner) stats(s *Stats) {
	o.viaEndpoint.stats(s)
	s.Weight = o.port.Weight()
}

// An ownerLink is the pathLink of a viaOwner.
type ownerLink struct{ pathLink }

func (l ownerLink) Path(n int) streaming.NumberedLink {
	l.path = uint8(n)
	return l
}

func (l ownerLink) Open(to *streaming.Remote) bool { return l.cfg.Owner.OpenPath(to.Hash, l.path) }

func (l ownerLink) Admit(to *streaming.Remote, burst bool) time.Duration {
	return l.cfg.Owner.Admit(to.Hash, l.path, burst)
}

func (l ownerLink) Measured(to *streaming.Remote, r streaming.Round) (changed, chosen bool) {
	return l.cfg.Owner.Measured(to.Hash, l.path, endpoint.Round(r))
}

func (l ownerLink) PathFailed(to *streaming.Remote) {
	l.cfg.Owner.Notify(sam.PeerEvent{Type: sam.PeerReroute, Peer: to.Hash, Path: l.path})
}

func (l ownerLink) PeerDone(to *streaming.Remote) {
	l.cfg.Owner.Notify(sam.PeerEvent{Type: sam.PeerDone, Peer: to.Hash})
}

func (l ownerLink) Downloads() *download.Backend { return l.cfg.Owner.Downloads() }

var (
	_ download.Link = ownerLink{}
	_ transport     = (*viaOwner)(nil)
	_ dispatch.User = (*viaOwner)(nil)
)
