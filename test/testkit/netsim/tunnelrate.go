package netsim

import (
	"cmp"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// maxTunnelWait is how long a full tunnel queues a message. It drops those that would wait longer.
const maxTunnelWait = 3 * time.Second

// A tunnelEntry identifies a tunnel by a hop, and the tunnel's number there.
type tunnelEntry struct {
	hop    i2p.Hash
	number uint32
}

// SetTunnelRate limits each tunnel through the edge, inbound or outbound, to that many bytes per second,
// as its slowest public hop would. A rate of 0 means no limit.
func (e *Edge) SetTunnelRate(rate int) {
	e.peer.n.mu.Lock()
	defer e.peer.n.mu.Unlock()
	e.tunnelRate = rate
}

// queueInTunnelLocked returns how long a message between two peers waits for its tunnel, or false if the
// tunnel is full. A tunnel's rate applies where it passes between an edge and a public hop.
func queueInTunnelLocked(from, to *peer, m i2np.Message) (wait time.Duration, ok bool) {
	e := cmp.Or(from.edge, to.edge)
	if e == nil || e.tunnelRate == 0 || m.Type != i2np.TypeTunnelData {
		return 0, true
	}
	entry := tunnelEntry{to.hash, tunnelOf(m)}
	wait = max(time.Until(e.tunnelBusyUntil[entry]), 0)
	if wait > maxTunnelWait {
		return 0, false
	}
	wait += time.Duration(len(m.Body)) * time.Second / time.Duration(e.tunnelRate)
	e.tunnelBusyUntil[entry] = time.Now().Add(wait)
	return wait, true
}
