package netsim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// i2pd keeps a transit tunnel for transitLifetime, however idle. It deletes one that has never carried a
// byte after unusedLifetime, which 2.58 does not. (i2pd 2.59, TransitTunnel.cpp: ManageTransitTunnels.)
const (
	transitLifetime = 11 * time.Minute // the production transit code enforces it
	unusedLifetime  = 2 * time.Minute
)

// A transit is what a peer knows about a tunnel that it was asked for.
type transit struct {
	next       i2p.Hash
	nextNumber uint32
	builtAt    time.Time
	used       bool
}

// A buildRequest is a peer's encrypted record.
type buildRequest struct {
	record []byte
	at     time.Time
}

func isForTunnel(m i2np.Message) bool {
	return m.Type == i2np.TypeTunnelData || m.Type == i2np.TypeTunnelGateway
}

func tunnelOf(m i2np.Message) uint32 { return binary.BigEndian.Uint32(m.Body) }

// noteBuildLocked keeps the peer's record of a build request that it accepts.
func (p *peer) noteBuildLocked(h *hop, m i2np.Message) {
	const recordSize, hashPrefix = 218, 16
	for record := range slices.Chunk(m.Body[1:], recordSize) {
		if bytes.HasPrefix(record, p.hash[:hashPrefix]) {
			h.requests = append(h.requests, buildRequest{slices.Clone(record[hashPrefix:]), time.Now()})
		}
	}
}

// transitLocked returns the peer's tunnel with a number, or nil. Records are decrypted only here, because
// that is expensive, and most are never needed.
func (p *peer) transitLocked(number uint32) *transit {
	h := p.n.hops[p]
	if h == nil {
		return nil
	}
	for h.transits[number] == nil && len(h.requests) > 0 {
		newest := h.requests[len(h.requests)-1]
		h.requests = h.requests[:len(h.requests)-1]
		if b, _, err := i2np.OpenN(p.keys.Encryption, newest.record); err == nil {
			h.transits[binary.BigEndian.Uint32(b)] = &transit{next: i2p.Hash(b[8:40]), nextNumber: binary.BigEndian.Uint32(b[4:]), builtAt: newest.at}
		}
	}
	return h.transits[number]
}

// lossOf returns why a peer no longer has a tunnel, which may be nil. It returns "" if the peer has it.
func (p *peer) lossOf(t *transit) string {
	switch {
	case t == nil:
		return "has no such tunnel"
	case time.Since(t.builtAt) > transitLifetime:
		return "has expired the tunnel"
	case p.isI2PD() && !t.used && time.Since(t.builtAt) > unusedLifetime:
		return "has deleted the tunnel as unused"
	}
	return ""
}

// useTunnelLocked records a message for a transit tunnel. It returns why the peer drops the message, or "".
func (p *peer) useTunnelLocked(m i2np.Message) string {
	if h := p.n.hops[p]; h == nil || h.accepting == nil {
		return p.lossOf(nil)
	}
	if !p.isI2PD() {
		return ""
	}
	t := p.transitLocked(tunnelOf(m))
	loss := p.lossOf(t)
	if loss == "" {
		t.used = true
	}
	return loss
}

// Explain describes a LeaseSet, which may be nil, and says what happens now to a message for each lease.
func (n *Network) Explain(ls *i2p.LeaseSet2) string {
	if ls == nil {
		return "no LeaseSet"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "the LeaseSet of %s, which expires at %s", clock(ls.Published), clock(ls.Expires))
	for _, lease := range ls.Leases {
		_, fate := n.Fate(lease)
		fmt.Fprintf(&b, "\n  %s: %s", describeLeases([]i2p.Lease{lease}), fate)
	}
	return b.String()
}

// A Fate says how far a message for a lease gets.
type Fate int

// The fates of a lease.
const (
	Works       Fate = iota // it reaches a real router, unless a link loses it by chance
	Expired                 // visitors no longer use the lease
	HopLeft                 // a public hop has left the network, by the model's churn
	Interrupted             // anything else
)

// Fate follows a lease through its hops.
func (n *Network) Fate(lease i2p.Lease) (fate Fate, text string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !time.Now().Before(lease.End) {
		return Expired, "expired"
	}
	router, number := lease.Gateway, lease.Tunnel
	for position := 1; n.transports[router] == nil; position++ {
		p := n.peers[router]
		if p == nil {
			return Interrupted, fmt.Sprintf("leads to %v, which no running router has as its identity", router)
		}
		name := fmt.Sprintf("hop %d (%v)", position, router)
		if p.edge != nil {
			name = fmt.Sprintf("the edge (%v)", router)
		}
		t := p.transitLocked(number)
		switch {
		case p.stopped.Load():
			return Interrupted, name + " is stopped"
		case !p.running():
			return HopLeft, fmt.Sprintf("%s left the network at %s", name, clock(p.lastSeen(time.Now())))
		case p.lossOf(t) != "":
			return Interrupted, name + " " + p.lossOf(t)
		case p.edge != nil && p.edge.faultLocked() != "":
			return Interrupted, name + " " + p.edge.faultLocked()
		}
		router, number = t.next, t.nextNumber
	}
	if m := n.transports[router].Machine; !m.onlineLocked() {
		return Interrupted, m.name + " is offline"
	}
	return Works, "reaches " + n.transports[router].name
}
