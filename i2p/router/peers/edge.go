package peers

import (
	"strings"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/internal/traits"
)

// edgePeer returns the edge as the hop before the first one, or nil if ri is nil. Its Transports are those
// over which it can be connected to that hop.
func edgePeer(ri *i2p.RouterInfo, inbound bool) *peer {
	if ri == nil {
		return nil
	}
	p := &peer{Addresses: traits.Of(ri), info: ri, hash: ri.Hash()}
	for _, a := range ri.Addresses {
		// An address without a host is firewalled. The edge still dials with it, and SSU2's introducers
		// let others reach it.
		transport := traits.SSU2v4
		if strings.HasPrefix(a.Style, "NTCP") {
			transport = traits.NTCP2v4
		}
		if a.Options["host"] != "" || inbound && transport == traits.NTCP2v4 {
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
