// Package ctlwire holds the definitions that the balancer, frontends and backends share on Onelease
// routers: conversions for their control messages, derived secrets, and the owner's fencing token.
//
// This package is unsupported: any release may change, move or delete it.
package ctlwire

import (
	"errors"
	"fmt"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/raftstate/ledger"
)

// The states of a connection in a report.
const (
	Connecting = controlpb.ConnState_CONN_STATE_CONNECTING
	Up         = controlpb.ConnState_CONN_STATE_UP
	Down       = controlpb.ConnState_CONN_STATE_DOWN
)

// ErrDirect means that a directly connected router is not used, because the site's other routers
// are behind edges.
var ErrDirect = errors.New("the router connects to the network directly, which exposes a site that otherwise hides behind edges: " +
	"give it an edge, or confirm it with --allow-direct or AllowDirect")

// Text returns an error's text for use in a control message, or "" for nil. The result is one short,
// printable line, since the text may come from a router or an application.
func Text(err error) string {
	if err == nil {
		return ""
	}
	return plaintext.Shorten(err.Error(), 1000)
}

// ParseLeases reads and checks the leases of a report.
func ParseLeases(messages []*controlpb.Lease) ([]i2p.Lease, error) {
	if len(messages) > ledger.MaxPoolLeases {
		return nil, fmt.Errorf("pool of %d leases, at most %d", len(messages), ledger.MaxPoolLeases)
	}
	leases := make([]i2p.Lease, 0, len(messages))
	for _, l := range messages {
		end := time.UnixMilli(l.GetEndMs())
		if len(l.GetGateway()) != i2p.HashSize || end.Unix() <= 0 || end.Unix() > 0xffffffff {
			return nil, fmt.Errorf("invalid lease with a gateway of %d bytes and an expiry of %d ms", len(l.GetGateway()), l.GetEndMs())
		}
		leases = append(leases, i2p.Lease{Gateway: i2p.Hash(l.GetGateway()), Tunnel: l.GetTunnelId(), End: end})
	}
	return leases, nil
}

// LeaseMessages is the inverse of ParseLeases.
func LeaseMessages(leases []i2p.Lease) []*controlpb.Lease {
	messages := make([]*controlpb.Lease, len(leases))
	for i, l := range leases {
		messages[i] = &controlpb.Lease{Gateway: l.Gateway[:], TunnelId: l.Tunnel, EndMs: l.End.UnixMilli()}
	}
	return messages
}

// maxSupplied bounds the tunnels in a report. A link passes on fewer.
const maxSupplied = 4 * i2p.MaxLeases

// ParseSupplied reads and checks the supplied tunnels of a report.
func ParseSupplied(messages []*controlpb.SuppliedTunnel) (tunnels []tunnel.Supplied, err error) {
	if len(messages) > maxSupplied {
		return nil, fmt.Errorf("%d supplied tunnels, at most %d", len(messages), maxSupplied)
	}
	for _, m := range messages {
		leases, err := ParseLeases([]*controlpb.Lease{m.GetLease()})
		if err != nil {
			return nil, err
		}
		tunnels = append(tunnels, tunnel.Supplied{Order: m.GetOrder(), Lease: leases[0]})
	}
	return tunnels, nil
}

// SuppliedMessages is the inverse of ParseSupplied.
func SuppliedMessages(tunnels []tunnel.Supplied) (messages []*controlpb.SuppliedTunnel) {
	for _, t := range tunnels[:min(len(tunnels), maxSupplied)] {
		messages = append(messages, &controlpb.SuppliedTunnel{Order: t.Order, Lease: LeaseMessages([]i2p.Lease{t.Lease})[0]})
	}
	return messages
}

// ParseOrders reads a leader's tunnel orders.
func ParseOrders(m *controlpb.TunnelOrders) (orders []tunnel.Order) {
	for _, o := range m.GetOrders() {
		orders = append(orders, tunnel.Order{
			ID:       o.GetId(),
			Within:   time.Duration(o.GetWithinMs()) * time.Millisecond,
			Gateways: ParseHashes(o.GetGateways()),
		})
	}
	return orders
}

// ParseHashes returns the well-formed hashes of a message.
func ParseHashes(messages [][]byte) (hashes []i2p.Hash) {
	for _, b := range messages {
		if len(b) == i2p.HashSize {
			hashes = append(hashes, i2p.Hash(b))
		}
	}
	return hashes
}

// HashMessages is the inverse of ParseHashes.
func HashMessages(hashes []i2p.Hash) (messages [][]byte) {
	for _, hash := range hashes {
		messages = append(messages, hash[:])
	}
	return messages
}

// ParseSpec reads a TunnelSpec, without checking it.
func ParseSpec(m *controlpb.TunnelSpec) i2p.TunnelSpec {
	side := func(s *controlpb.TunnelSpec_Side) i2p.TunnelSide {
		return i2p.TunnelSide{
			Length:   int(s.GetLength()),
			Variance: int(s.GetVariance()),
			Quantity: int(s.GetQuantity()),
		}
	}
	return i2p.TunnelSpec{Inbound: side(m.GetInbound()), Outbound: side(m.GetOutbound())}
}

// SpecMessage is the inverse of ParseSpec.
func SpecMessage(spec i2p.TunnelSpec) *controlpb.TunnelSpec {
	side := func(s i2p.TunnelSide) *controlpb.TunnelSpec_Side {
		return &controlpb.TunnelSpec_Side{
			Length:   int32(s.Length),
			Variance: int32(s.Variance),
			Quantity: int32(s.Quantity),
		}
	}
	return &controlpb.TunnelSpec{Inbound: side(spec.Inbound), Outbound: side(spec.Outbound)}
}

// HasDoubt reports whether a router that is up may not reach the network. Its report then has an error too.
func HasDoubt(r *controlpb.RouterReport) bool { return r.GetState() == Up && r.GetError() != "" }
