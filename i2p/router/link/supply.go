package link

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

const (
	// maxOrders allows for a full LeaseSet, and a successor to each lease.
	maxOrders = 2 * i2p.MaxLeases
	// maxSupplied also allows for the spare tunnels, and those listed before the first order.
	maxSupplied      = maxOrders + i2p.MaxLeases + 8
	maxOrderGateways = 32
	// gatewaySample is the number of peers that Gateways returns at most.
	gatewaySample = 256
	suppliedSize  = 8 + i2p.Lease2Size
)

// orderRequest is a tunnel.Order on the wire.
type orderRequest struct {
	tunnel.Order
	Gateways [][]byte `json:",omitempty"`
}

// Order replaces the orders of a session with Config.Supplying; see tunnel.Pool.Order. A resumed
// session keeps its ordered tunnels until the first call.
func (s *Session) Order(orders []tunnel.Order) {
	requests := make([]orderRequest, len(orders))
	for i, o := range orders {
		requests[i] = orderRequest{o, hashes(o.Gateways)}
	}
	_ = s.conn.wire.writeJSON(frameOrders, s.number, requests) // an error means that the router is lost anyway
}

// Order replaces the orders for inbound tunnels, like Session.Order.
func (l *Local) Order(orders []tunnel.Order) { l.pool.Order(orders) }

// Supplied returns the inbound tunnels of a session with Config.Supplying. Config.Changed is called when they change.
func (s *Session) Supplied() []tunnel.Supplied {
	if t := s.supplied.Load(); t != nil {
		return *t
	}
	return nil
}

// Supplied returns the inbound tunnels, like Session.Supplied.
func (l *Local) Supplied() []tunnel.Supplied {
	tunnels, _ := l.pool.Supplied()
	return tunnels
}

// Gateways returns a random sample of the peers that the router would accept as gateways.
func (s *Session) Gateways(ctx context.Context) ([]i2p.Hash, error) {
	r, err := s.roundTrip(ctx, request{Method: methodGateways})
	if err != nil {
		return nil, err
	}
	return parseHashes(r.Peers[:min(len(r.Peers), gatewaySample)])
}

// Gateways returns a sample of the peers that may be gateways, like Session.Gateways.
func (l *Local) Gateways(context.Context) ([]i2p.Hash, error) {
	return l.router.Gateways(gatewaySample), nil
}

// handleSupplied handles frameSupplied.
func (s *Session) handleSupplied(b []byte) {
	if len(b) == 0 || b[0] == 0 {
		s.supplied.Store(nil)
		return
	}

	var tunnels []tunnel.Supplied
	for b = b[1:]; len(b) >= suppliedSize && len(tunnels) < maxSupplied; b = b[suppliedSize:] {
		if lease, err := i2p.ParseLease2(b[8:]); err == nil {
			tunnels = append(tunnels, tunnel.Supplied{Order: binary.BigEndian.Uint64(b), Lease: lease})
		}
	}
	s.supplied.Store(&tunnels)
}

// reportSupplied sends frameSupplied, unless the client has never asked for a supplying pool. It
// returns false if the frame did not fit into the queue.
func (c *client) reportSupplied() bool {
	tunnels, ok := c.servedPool.pool.Supplied()
	if !ok {
		return !c.supplying.Load() || c.write(frameSupplied, []byte{0})
	}

	c.supplying.Store(true)
	b := []byte{1}
	for _, t := range tunnels {
		b = t.Lease.AppendLease2(binary.BigEndian.AppendUint64(b, t.Order))
	}
	return c.write(frameSupplied, b)
}

// parseOrders reads the body of frameOrders.
func parseOrders(body []byte) (orders []tunnel.Order, err error) {
	var requests []orderRequest
	if err := json.Unmarshal(body, &requests); err != nil {
		return nil, fmt.Errorf("malformed tunnel orders: %w", err)
	}
	if len(requests) > maxOrders {
		return nil, fmt.Errorf("%d tunnel orders, want at most %d: %w", len(requests), maxOrders, i2p.ErrInvalid)
	}

	for _, q := range requests {
		if q.ID == 0 || len(q.Gateways) > maxOrderGateways {
			return nil, fmt.Errorf("tunnel order %d with %d gateways, want an ID and at most %d: %w", q.ID, len(q.Gateways), maxOrderGateways, i2p.ErrInvalid)
		}
		q.Order.Gateways, err = parseHashes(q.Gateways)
		if err != nil {
			return nil, err
		}
		orders = append(orders, q.Order)
	}
	return orders, nil
}
