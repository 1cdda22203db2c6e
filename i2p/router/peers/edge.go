package peers

import (
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/internal/traits"
)

// edgePeer returns the edge as a peer that precedes the first public hop, or nil if ri is nil. The
// peer's Transports are the transports over which the edge and that hop can connect.
func edgePeer(ri *i2p.RouterInfo, inbound bool) *peer {
	if ri == nil {
		return nil
	}
	p := &peer{Addresses: traits.Of(ri), info: ri, hash: ri.Hash()}
	for _, a := range ri.Addresses {
		// An address without a host is firewalled. The edge can still dial out on that transport,
		// and with SSU2 other routers can reach the edge through introducers.
		transport := traits.SSU2v4
		if strings.HasPrefix(a.Style, "NTCP") {
			transport = traits.NTCP2v4
		}
		if a.Options["host"] != "" || (inbound && transport == traits.NTCP2v4) {
			continue
		}
		versions := a.Options["caps"]
		if strings.Contains(versions, "6") {
			p.Transports |= transport << 1
		}
		if strings.Contains(versions, "4") || !strings.Contains(versions, "6") {
			p.Transports |= transport
		}
	}
	return p
}
