package netsim

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/testkit"
)

const (
	// tunnelDelay is about the delay of one tunnel.
	tunnelDelay = netprofile.HopsPerTunnel * medianDelay
	// Like i2pd, a visitor keeps a LeaseSet until refreshMargin before it expires, even if no lease
	// works. (i2pd 2.59, Streaming.cpp: UpdateCurrentRemoteLease.)
	refreshMargin = 51 * time.Second
	// requestInterval is how often a visitor repeats a request without a reply.
	requestInterval = time.Second
	// activeTime is how long after a request the site counts a visitor as active.
	activeTime = 5 * time.Second
	// responseTimeout is the first retransmission timeout of a stream.
	responseTimeout  = 3 * time.Second
	visitorLeaseLife = 10 * time.Minute
	protocolRaw      = 18
)

// A Visitor is a Destination on a stock router that requests pages from one Site. It has a real
// encrypted session, keeps the site's LeaseSet as i2pd does, and accepts newer ones from the site.
// A page is one message in each direction.
type Visitor struct {
	site     *Site
	keys     *i2p.Keys
	endpoint *endpoint.Endpoint
	link     *endpoint.Link
	replies  chan uint64
	request  uint64

	// Guarded by Network.mu.
	roundTrip time.Duration
	redrawAt  time.Time

	mu    sync.Mutex
	lease i2p.Lease // its only inbound tunnel
}

// NewVisitor returns a visitor that has not looked up the site yet.
func (s *Site) NewVisitor() *Visitor {
	v := &Visitor{site: s, keys: s.n.drawKeys(s.n.visitorKeys), replies: make(chan uint64, 64)}
	v.endpoint = endpoint.New(endpoint.Config{Sessions: testkit.Must(ratchet.New(ratchet.Config{RefuseEarlyKeys: true})), Log: s.n.log.With("visitor", v.keys.Destination.Hash())})
	v.endpoint.Attach(visitorRouter{v})
	v.link = v.endpoint.Connect("stock", visitorRouter{v})
	v.lease.Gateway = v.keys.Destination.Hash()
	s.n.mu.Lock()
	defer s.n.mu.Unlock()
	s.n.visitors[v.lease.Gateway] = v
	return v
}

// tunnelDelayLocked returns the delay of one of the visitor's own tunnels. With the site's, they give it a round
// trip of the profile.
func (v *Visitor) tunnelDelayLocked() time.Duration {
	n := v.site.n
	if n.config.Reliable {
		return tunnelDelay
	}
	if now := time.Now(); now.After(v.redrawAt) {
		v.roundTrip, v.redrawAt = profile.DrawRoundTrip(n.rand), now.Add(profile.RedrawInterval)
	}
	return max(v.roundTrip/2-tunnelDelay, medianDelay)
}

// Rest ends the visitor's inbound tunnel, as happens within minutes to one that is idle. The site
// cannot reach it before its next request.
func (v *Visitor) Rest() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.lease.End = time.Time{}
}

// Page requests a page until it arrives or limit has passed, and returns how long that took. Calls
// must not overlap.
func (v *Visitor) Page(limit time.Duration) (took time.Duration, ok bool) {
	v.request++
	start := time.Now()
	repeat := time.NewTicker(requestInterval)
	defer repeat.Stop()
	for time.Since(start) < limit {
		v.renewTunnel()
		request := payload.Payload{Protocol: protocolRaw, Data: binary.BigEndian.AppendUint64(nil, v.request)}
		_ = v.endpoint.Deliver(v.site.Keys.Destination.Hash(), request) // it is repeated
		if v.awaitReply(repeat.C) {
			return time.Since(start), true
		}
	}
	return limit, false
}

// LeaseSet returns the visitor's copy of the site's LeaseSet, or nil.
func (v *Visitor) LeaseSet() *i2p.LeaseSet2 {
	return v.endpoint.LeaseSet(v.site.Keys.Destination.Hash())
}

// Explain names the visitor's LeaseSet and the fate of each lease, for a failure message.
func (v *Visitor) Explain() string {
	return fmt.Sprintf("visitor %v has %s", v.lease.Gateway, v.site.n.Explain(v.LeaseSet()))
}

func (v *Visitor) awaitReply(timeout <-chan time.Time) bool {
	for {
		select {
		case request := <-v.replies:
			if request == v.request {
				return true
			}
		case <-timeout:
			return false
		}
	}
}

// renewTunnel replaces the visitor's inbound tunnel before it expires.
func (v *Visitor) renewTunnel() {
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now().Truncate(time.Second)
	if v.lease.End.Sub(now) > time.Minute {
		return
	}
	v.lease.Tunnel++
	v.lease.End = now.Add(visitorLeaseLife)
	ls := &i2p.LeaseSet2{
		Destination: v.keys.Destination, Published: now, Expires: v.lease.End, Flags: i2p.FlagUnpublished,
		Keys: v.endpoint.Keys(), Leases: []i2p.Lease{v.lease},
	}
	testkit.Check(v.site.n.t, v.endpoint.SetLeaseSet(testkit.Must(ls.Sign(v.keys))))
}

// receive handles a message for the gateway of the visitor's tunnel.
func (v *Visitor) receive(m i2np.Message) {
	v.mu.Lock()
	lease := v.lease
	v.mu.Unlock()
	if binary.BigEndian.Uint32(m.Body) != lease.Tunnel || !time.Now().Before(lease.End) {
		v.site.n.dropped("the visitor's tunnel has ended", i2p.Hash{}, lease.Gateway, m)
		return
	}
	inner := testkit.Must(i2np.Parse(m.Body[gatewayHeader:]))
	v.link.ReceiveFrom(lease.Tunnel, testkit.Must(i2np.Sealed(inner.Body)))
}

// A visitorRouter connects a Visitor's endpoint to the network, and to the Visitor.
type visitorRouter struct{ *Visitor }

func (r visitorRouter) Send(to i2p.Lease, _ uint64, garlic []byte) error {
	body := append(binary.BigEndian.AppendUint32(nil, uint32(len(garlic))), garlic...)
	n := r.site.n
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sendLocked(i2p.Hash{}, to.Gateway, tunnel.GatewayMessage(to.Tunnel, i2np.New(i2np.TypeGarlic, body)), r.tunnelDelayLocked())
	return nil
}

func (r visitorRouter) FindLeaseSet(_ context.Context, site i2p.Hash) (*i2p.LeaseSet2, error) {
	if known := r.endpoint.LeaseSet(site); known != nil && time.Until(known.Expires) > refreshMargin {
		return known, nil
	}
	if ls := r.site.Lookup(0); ls != nil {
		return ls, nil
	}
	return nil, i2p.ErrNotFound
}

func (r visitorRouter) Receive(p endpoint.Packet) {
	select {
	case r.replies <- binary.BigEndian.Uint64(p.Data):
	default: // duplicates
	}
}

func (visitorRouter) Active(i2p.Hash) bool      { return false }
func (visitorRouter) Moved(i2p.Hash, time.Time) {}

// A responder is a Site's service. It returns each message to its sender.
//
// The endpoint takes a repeated request for a sign of life, and would keep replying through a dead
// outbound tunnel. So the responder asks for another path after a timeout, as a stream does.
type responder struct {
	endpoint *endpoint.Endpoint

	mu       sync.Mutex
	requests map[i2p.Hash]lastRequest // by visitor
}

// A lastRequest is a visitor's latest request, and when it has arrived.
type lastRequest struct {
	data          string
	first, latest time.Time
}

func newResponder(e *endpoint.Endpoint) *responder {
	return &responder{endpoint: e, requests: map[i2p.Hash]lastRequest{}}
}

// record notes a request, and returns how long ago it first arrived.
func (r *responder) record(p endpoint.Packet) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	request := r.requests[p.From]
	if request.data != string(p.Data) {
		request = lastRequest{data: string(p.Data), first: now}
	}
	request.latest = now
	r.requests[p.From] = request
	return now.Sub(request.first)
}

func (r *responder) Receive(p endpoint.Packet) {
	if r.record(p) >= responseTimeout {
		r.endpoint.Reroute(p.From)
	}
	_ = r.endpoint.Deliver(p.From, payload.Payload{Protocol: p.Protocol, Data: slices.Clone(p.Data)}) // the visitor repeats its request
}

func (r *responder) Active(visitor i2p.Hash) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	request, ok := r.requests[visitor]
	return ok && time.Since(request.latest) < activeTime
}

func (*responder) Moved(i2p.Hash, time.Time) {}

var (
	_ endpoint.Router = visitorRouter{}
	_ endpoint.User   = visitorRouter{}
	_ endpoint.User   = (*responder)(nil)
)
