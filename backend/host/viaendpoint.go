package host

import (
	"context"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
)

// viaEndpoint is the transport for Onelease routers. The Endpoint in this process holds the
// encrypted sessions, so it can choose any router for any peer.
type viaEndpoint struct {
	host     *Host
	endpoint *endpoint.Endpoint
}

var _ transport = viaEndpoint{}

func newViaEndpoint(h *Host, e *endpoint.Endpoint) viaEndpoint {
	r := viaEndpoint{h, e}
	e.Attach(r)
	h.markUp()
	return r
}

func (r viaEndpoint) run(serveCtx, sendCtx context.Context) {
	if r.waitUp(serveCtx) == nil {
		r.endOrphans()
	}
	<-sendCtx.Done()
}

// endOrphans resets the streams left behind by a killed earlier process or a lost backend. Their
// visitors would otherwise wait for minutes.
func (r viaEndpoint) endOrphans() {
	if stack := r.host.stack(); stack != nil {
		if orphans := r.endpoint.SavedStreams(); len(orphans) > 0 {
			stack.EndOrphans(orphans)
		}
	}
}

func (r viaEndpoint) waitUp(ctx context.Context) error { return r.endpoint.Ready(ctx) }

// Receive handles a received packet.
func (r viaEndpoint) Receive(p endpoint.Packet) {
	r.host.receive(p.Peer, sam.Packet{
		FromPort: p.FromPort,
		ToPort:   p.ToPort,
		Protocol: p.Protocol,
		Data:     p.Data,
	})
}

// A pathLink forwards the streams' path feedback, such as failures and round measurements, to the
// Endpoint.
type pathLink struct{ streamLink }

func (l pathLink) Path(n int) streaming.NumberedLink {
	l.path = uint8(n)
	return l
}

func (l pathLink) pathTo(to *streaming.Remote) endpoint.Path {
	return l.cfg.Endpoint.Path(to.Hash, int(l.path))
}

func (l pathLink) Open(to *streaming.Remote) bool  { return l.pathTo(to).Open() }
func (l pathLink) PathFailed(to *streaming.Remote) { l.pathTo(to).Reroute() }
func (l pathLink) PeerDone(to *streaming.Remote)   { l.cfg.Endpoint.ExpectSilence(to.Hash) }

func (l pathLink) Admit(to *streaming.Remote, burst bool) time.Duration {
	return l.pathTo(to).Admit(burst)
}

func (l pathLink) Measured(to *streaming.Remote, r streaming.Round) (changed, chosen bool) {
	return l.pathTo(to).Measured(endpoint.Round(r))
}

var _ streaming.MultipathLink = pathLink{}

// senderOf returns the peer whose encrypted session a packet arrived through. For stock routers,
// which do not report the session, it returns the zero Sender.
func senderOf(via any, p *sam.Packet) streaming.Sender {
	switch via := via.(type) {
	case *endpoint.Peer:
		hash, known := via.Destination()
		return streaming.Sender{Hash: hash, Anonymous: !known}
	case remoteSession:
		return streaming.Sender{Hash: p.Sender, Anonymous: p.Sender == i2p.Hash{}}
	}
	return streaming.Sender{}
}

// Active reports whether there are streams with a peer.
func (r viaEndpoint) Active(peer i2p.Hash) bool {
	stack := r.host.stack()
	return stack != nil && stack.Streams(peer) > 0
}

// Moved resumes a peer's streams after a router loss, or resets them if their process was lost.
func (r viaEndpoint) Moved(peer i2p.Hash, lost time.Time) {
	r.endOrphans()
	if stack := r.host.stack(); stack != nil {
		stack.Nudge(peer, lost)
	}
}

func (r viaEndpoint) noteStream(from *streaming.Remote, via any) {
	r.endpoint.Identify(via.(*endpoint.Peer), from.Hash)
}

func (r viaEndpoint) noteDatagram(_ any, from i2p.Hash, sender *datagram.Sender, port uint16) *backend.Addr {
	return newAddr(from, sender, port)
}

func (r viaEndpoint) noteRaw(any) {}

func (r viaEndpoint) sendStream(to *streaming.Remote, path uint8, fromPort, toPort uint16, packet []byte) error {
	return r.endpoint.Path(to.Hash, int(path)).Deliver(payload.Payload{
		FromPort: fromPort,
		ToPort:   toPort,
		Protocol: ProtocolStreaming,
		Data:     packet,
	})
}

func (r viaEndpoint) sendDatagram(p sam.Packet, to i2p.Hash) error {
	return r.endpoint.Deliver(to, payload.Payload{
		FromPort: p.FromPort,
		ToPort:   p.ToPort,
		Protocol: p.Protocol,
		Data:     p.Data,
	})
}

func (r viaEndpoint) reach(ctx context.Context, to *streaming.Remote) error {
	if err := r.waitUp(ctx); err != nil {
		return err
	}
	return dispatch.Find(ctx, r.endpoint, to.Hash)
}

// sender returns the Destination of a peer whose LeaseSet is known. Received signed datagrams do
// not need it, since they contain their Destination.
func (r viaEndpoint) sender(hash i2p.Hash, verified bool) *datagram.Sender {
	if verified {
		return nil
	}
	if ls := r.endpoint.LeaseSet(hash); ls != nil {
		return datagram.NewSender(ls.Destination)
	}
	return nil
}

func (r viaEndpoint) remember(*datagram.Sender) {}

func (r viaEndpoint) lookup(ctx context.Context, name string, _ bool) (i2p.Destination, i2p.Mapping, error) {
	return dispatch.Lookup(ctx, r.endpoint, name)
}

// setShare does nothing: the Host has no Name.
func (r viaEndpoint) setShare(share) {}

func (r viaEndpoint) hasWeight(int) bool { return true }

func (r viaEndpoint) stats(s *Stats) {
	for _, router := range r.endpoint.Stats() {
		s.Frontends = append(s.Frontends, FrontendStats{
			Name:    router.Name,
			State:   LinkUp,
			Since:   router.Since,
			In:      router.MessagesIn,
			Out:     router.MessagesOut,
			Remotes: router.Remotes,
		})
		s.Remotes += router.Remotes
	}
}
