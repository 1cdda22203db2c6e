package tunnel

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// An Inbound is a tunnel that ends here.
type Inbound struct {
	*path
	t         *Tunnels
	lease     i2p.Lease
	number    uint32 // the tunnel's ID at this router
	layers    layers
	assembler assembler
	received  atomic.Int64 // valid tunnel messages in the current round of tests
}

func newInbound(t *Tunnels, p *path, lease i2p.Lease, ls layers) *Inbound {
	in := &Inbound{path: p, t: t, lease: lease, layers: ls}
	in.assembler = assembler{limit: maxOwnFragments, deliver: in.deliver, incomplete: &t.drops.incomplete}
	return in
}

// maxOwnFragments is how many fragments of unfinished messages one of our tunnels keeps, about 2
// MB.
const maxOwnFragments = 2048

// Lease returns the tunnel's entry for a LeaseSet.
func (in *Inbound) Lease() i2p.Lease { return in.lease }

// Hops returns the routers that messages pass, the gateway first.
func (in *Inbound) Hops() []i2p.Hash { return in.routers() }

func (in *Inbound) data(from i2p.Hash, b []byte) {
	if !in.t.admit(from, in.neighbour().Router, b) {
		return
	}
	if !in.used.Swap(true) {
		in.t.requestSnapshot()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.layers.undo(b)
	if err := in.assembler.read(b); err != nil {
		in.t.log.Debug("invalid inbound tunnel message", "hops", in.routers(), "err", err)
		in.t.drops.invalid.Add(1)
		return
	}
	in.received.Add(1)
}

func (in *Inbound) gateway(i2np.Message) { in.t.drops.unknownTunnel.Add(1) } // the gateway is another router

func (in *Inbound) deliver(to target, m i2np.Message) {
	if to.delivery != toEnd {
		in.t.drops.invalid.Add(1)
		return
	}
	if in.t.fromTunnel(in.pool, m) {
		return
	}
	if receive := in.pool.cfg.Receive; receive != nil {
		receive(in, m)
	}
}

// An Outbound is a tunnel that begins here.
type Outbound struct {
	*path
	t      *Tunnels
	number uint32 // the tunnel's ID at the first hop
	layers layers
	packer *packer
	urgent bool // the messages being sent are urgent
}

func newOutbound(t *Tunnels, p *path, number uint32, ls layers) *Outbound {
	out := &Outbound{path: p, t: t, number: number, layers: ls}
	out.packer = newPacker(out.emit)
	return out
}

// Hops returns the routers that messages pass, the endpoint last.
func (out *Outbound) Hops() []i2p.Hash { return out.routers() }

// Ends returns the earliest time at which the hops may forget the tunnel.
func (out *Outbound) Ends() time.Time { return out.expires }

// Number returns the tunnel's ID at its first hop.
func (out *Outbound) Number() uint32 { return out.number }

// SendToTunnel sends messages to the gateway of a remote inbound tunnel. Messages that are sent
// together are packed more tightly.
func (out *Outbound) SendToTunnel(gateway i2p.Hash, tunnel uint32, ms ...i2np.Message) error {
	return out.send(target{toTunnel, gateway, tunnel}, ms)
}

// garlicBodies pools the buffers of SendGarlic.
var garlicBodies = sync.Pool{New: func() any { return new([]byte) }}

// SendGarlic sends a garlic message, given without its length, to a remote inbound tunnel.
func (out *Outbound) SendGarlic(to i2p.Lease, garlic []byte) error {
	body := garlicBodies.Get().(*[]byte)
	defer garlicBodies.Put(body)
	*body = append(binary.BigEndian.AppendUint32((*body)[:0], uint32(len(garlic))), garlic...)
	return out.SendToTunnel(to.Gateway, to.Tunnel, i2np.New(i2np.TypeGarlic, *body))
}

// SendToRouter sends messages to a router.
func (out *Outbound) SendToRouter(router i2p.Hash, ms ...i2np.Message) error {
	return out.send(target{delivery: toRouter, router: router}, ms)
}

func (out *Outbound) send(to target, ms []i2np.Message) error {
	out.mu.Lock()
	defer out.mu.Unlock()
	if time.Now().After(out.expires) {
		return fmt.Errorf("send through a closed tunnel: %w", ErrNoTunnel)
	}
	out.urgent = len(ms) == 1 && ms[0].Urgent
	var err error
	for _, m := range ms {
		if err = out.packer.add(to, m); err != nil {
			break
		}
	}
	flushErr := out.packer.flush() // sends the messages added before an error
	return cmp.Or(err, flushErr)
}

func (out *Outbound) emit(b []byte) error {
	binary.BigEndian.PutUint32(b, out.number)
	out.layers.undo(b)
	m := dataMessage(b)
	m.Urgent = out.urgent
	return out.t.cfg.Router.Send(out.route[0].Router, m)
}

func dataMessage(b []byte) i2np.Message {
	return i2np.Message{Type: i2np.TypeTunnelData, ID: newNumber(), Expires: time.Now().Add(i2np.Lifetime), Body: b}
}
