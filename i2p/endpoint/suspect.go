package endpoint

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/ratchet"
)

// Suspect(true) marks the router as unresponsive and possibly lost; Suspect(false) clears the mark.
// While it is set, messages take other routers, and peers with a transfer in progress through this
// router are sent the LeaseSet that sign returns, if any. That LeaseSet should omit the router's
// tunnels. Neither the netDB nor any other peer sees a change.
func (l *Link) Suspect(on bool, sign func() ([]byte, error)) error {
	if l.suspected.Swap(on) == on || !on {
		return nil
	}
	now, e := time.Now(), l.endpoint
	peers := slices.DeleteFunc(e.allPeers(), func(peer *Peer) bool {
		return peer.idleTime(now) > peer.timeout(3*time.Second, 3) || !peer.uses(l.carries) || !e.active(peer)
	})
	if others := e.otherLinks(l); len(peers) == 0 || len(others) == 0 || others[0].suspected.Load() {
		return nil
	}
	detour, err := detourClove(sign())
	for _, peer := range peers {
		peer.notify(notice{lostAt: now, affected: true, maxRetransmits: activeRetransmits, detour: detour, suspect: l})
	}
	return err
}

// detourClove wraps a signed LeaseSet in a DatabaseStore clove.
func detourClove(signed []byte, err error) ([]ratchet.Clove, error) {
	if len(signed) == 0 {
		return nil, err
	}
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return nil, err
	}
	hash := ls.Destination.Hash()
	store := slices.Concat(hash[:], []byte{i2p.StoreLeaseSet2, 0, 0, 0, 0}, signed) // no reply token
	return []ratchet.Clove{{Type: ratchet.TypeDatabaseStore, Body: store}}, nil
}
