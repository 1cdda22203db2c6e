package netsim

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p/router/i2np"
)

// Like i2pd 2.59, every edge and forgetfulPercent of the other peers delete a transit tunnel that has
// carried nothing for idleTunnelTimeout.
const (
	forgetfulPercent  = 30
	idleTunnelTimeout = 2 * time.Minute
)

func (p *peer) forgetful() bool { return p.edge != nil || p.inSample(1, forgetfulPercent) }

// useTunnelLocked records a message for a transit tunnel, and reports whether the peer still has that
// tunnel. Except at an edge, a tunnel's idle time starts with its first message.
func (p *peer) useTunnelLocked(h *hop, m i2np.Message) bool {
	if !p.forgetful() || len(m.Body) < 4 {
		return true
	}
	number := binary.BigEndian.Uint32(m.Body)
	if usedAt, known := h.usedAt[number]; known && time.Since(usedAt) > idleTunnelTimeout {
		return false
	}
	h.usedAt[number] = time.Now()
	return true
}

// noteBuildLocked starts the idle time of the tunnel that a build request asks for.
func (p *peer) noteBuildLocked(h *hop, m i2np.Message) {
	const recordSize, hashPrefix = 218, 16
	for record := range slices.Chunk(m.Body[1:], recordSize) {
		if !bytes.HasPrefix(record, p.hash[:hashPrefix]) {
			continue
		}
		if request, _, err := i2np.OpenN(p.keys.Encryption, slices.Clone(record[hashPrefix:])); err == nil {
			h.usedAt[binary.BigEndian.Uint32(request)] = time.Now()
		}
	}
}
