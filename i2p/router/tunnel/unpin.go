package tunnel

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"time"

	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/retry"
)

// In i2pd, a transit tunnel that has forwarded exactly one message over a transport session pins that
// session in memory until its next message (TunnelTransportSender in TunnelBase.cpp). If the session has
// closed meanwhile, all our other inbound tunnels keep writing into it, although we have reconnected.
//
// So we hand the edge some messages for its own hop of each inbound tunnel, and it forwards them straight
// back. The first releases the closed session, the second pins the new one, and the third releases that.
// None leaves the machine.

const (
	unpinRounds = 3
	// unpinInterval keeps i2pd from forwarding the messages of two rounds together.
	unpinInterval = 200 * time.Millisecond
	// unpinSpacing keeps the messages of one round from filling i2pd's queue.
	unpinSpacing = 200 * time.Microsecond
)

// unpinMarker is the end of such a message when it returns.
var unpinMarker [32]byte

// EdgeResumed reports a new session with an edge that still has our tunnels.
func (t *Tunnels) EdgeResumed() {
	var tunnels []*savedTunnel
	t.mu.RLock()
	for _, r := range t.receivers {
		if in, ok := r.(*Inbound); ok && in.used.Load() {
			tunnels = append(tunnels, &in.agreed)
		} else if k, ok := r.(*parkedTunnel); ok && k.Used {
			tunnels = append(tunnels, &k.savedTunnel)
		}
	}
	t.mu.RUnlock()
	t.unpin(tunnels...)
}

// unpin sends the messages for some inbound tunnels in the background.
func (t *Tunnels) unpin(tunnels ...*savedTunnel) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil { // Close may be waiting already
		return
	}
	t.running.Go(func() {
		for range unpinRounds {
			for _, s := range tunnels {
				if t.cfg.Router.Send(s.neighbour().Router, t.unpinMessage(s)) != nil {
					return // the next session starts again
				}
				retry.Sleep(t.ctx, unpinSpacing)
			}
			retry.Sleep(t.ctx, unpinInterval)
		}
	})
}

func (t *Tunnels) unpinMessage(s *savedTunnel) i2np.Message {
	if len(s.route) == 1 { // the edge is the gateway
		m, _ := t.testMessage(t.exploratoryPool(), func() {})
		return GatewayMessage(s.FirstID, m)
	}
	b := make([]byte, messageSize)
	binary.BigEndian.PutUint32(b, s.LastHopID)
	rand.Read(b[ivOffset:dataOffset])
	edge := undoLayer(&hopKeys{layer: s.neighbour().Layer, iv: s.neighbour().IV})
	edge.decrypt(b)
	return dataMessage(b)
}

func (t *Tunnels) isUnpinMessage(b []byte) bool {
	return t.cfg.Edge != nil && bytes.HasSuffix(b, unpinMarker[:])
}

// FromNetwork reports whether a message from the edge has certainly come from beyond it. It must be
// called before Handle.
func (t *Tunnels) FromNetwork(m i2np.Message) bool {
	if m.Type != i2np.TypeTunnelData || len(m.Body) != messageSize || t.isUnpinMessage(m.Body) {
		return false
	}
	in, known := t.receiver(tunnelNumber(m.Body)).(*Inbound)
	return !known || len(in.route) > 1
}
