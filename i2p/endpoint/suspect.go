package endpoint

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/ratchet"
)

// Doubt reports that a router is unresponsive and may be lost, or with on false that it responds
// again. Meanwhile messages take other routers, and remotes that have a transfer in progress through
// this one get a LeaseSet without its tunnels. Neither the netDB nor any other remote sees a change.
func (p *Publisher) Doubt(l *Link, on bool) error {
	if l.doubted.Swap(on) == on || !on {
		return nil
	}
	now, e := time.Now(), l.endpoint
	peers := slices.DeleteFunc(e.allPeers(), func(peer *Peer) bool {
		return peer.idle(now) > peer.timeout(3*time.Second, 3) || !peer.uses(l.carries) || !e.active(peer)
	})
	if others := e.others(l); len(peers) == 0 || len(others) == 0 || others[0].doubted.Load() {
		return nil
	}
	detour, err := p.signDetour(now)
	for _, peer := range peers {
		peer.notify(notice{lost: now, moved: true, repeats: activeRepeats, detour: detour, suspect: l})
	}
	return err
}

// signDetour returns a LeaseSet without the suspected routers as a clove, or nil if there can be none.
func (p *Publisher) signDetour(now time.Time) ([]ratchet.Clove, error) {
	p.signing.Lock()
	defer p.signing.Unlock()
	p.mu.Lock()
	draft, allowed := p.draftLocked(now, suspected), p.delayLocked(now, true) <= 0
	p.mu.Unlock()
	if !allowed || len(draft.Leases) == 0 {
		return nil, nil
	}
	ls, signed, err := p.signDraft(draft)
	if err != nil {
		return nil, err
	}
	hash := ls.Destination.Hash()
	store := slices.Concat(hash[:], []byte{i2p.StoreLeaseSet2, 0, 0, 0, 0}, signed) // no reply token
	return []ratchet.Clove{{Type: ratchet.TypeDatabaseStore, Body: store}}, nil
}

// suspected reports whether a router, as named to Report, is unresponsive.
func suspected(router any) bool {
	l, ok := router.(*Link)
	return ok && l.doubted.Load()
}
