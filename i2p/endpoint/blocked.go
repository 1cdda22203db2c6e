package endpoint

import (
	"errors"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
)

// Any message of a session can carry our LeaseSet, even one that refuses a stream. A private
// Destination's leases are its secret, so it must not answer a blocked peer at all.

var errBlocked = errors.New("the peer is blocked")

// SetBlocked replaces the set of blocked peers, each until its time or for good if that is zero. While
// the Destination is private, it drops their sessions and sends them nothing. A public Destination leaves
// blocks to its User, which can refuse a peer explicitly.
func (e *Endpoint) SetBlocked(until map[i2p.Hash]time.Time) {
	blocks := admission.Blocks(until).Current()
	e.blocked.Store(&blocks)

	for _, p := range e.allPeers() {
		e.expelIfBlocked(p)
	}
}

// shuns reports whether a peer must get no message.
func (e *Endpoint) shuns(remote i2p.Hash) bool {
	blocks := e.blocked.Load()
	return blocks != nil && e.isPrivate.Load() && blocks.Has(remote)
}

// expelIfBlocked drops the session of a shunned peer, which could otherwise be sent a LeaseSet when its
// block expires. It reports whether it has done so. p may be nil.
func (e *Endpoint) expelIfBlocked(p *Peer) bool {
	if p == nil || !e.isPrivate.Load() || !e.shuns(p.remoteHash()) {
		return false
	}
	p.session.Forget()

	e.mu.Lock()
	defer e.mu.Unlock()
	e.removeLocked(p)
	return true
}
