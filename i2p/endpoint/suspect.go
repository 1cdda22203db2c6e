package endpoint

import (
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/ratchet"
)

// Suspect reports that the router is unresponsive and may be lost, or with on false that it responds
// again. Meanwhile messages take other routers, and remotes that have a transfer in progress through
// this one get the LeaseSet that sign returns, if any, which should omit its tunnels. Neither the netDB
// nor any other remote sees a change.
func (l *Link) Suspect(on bool, sign func() ([]byte, error)) error {
	if l.suspected.Swap(on) == on || !on {
		return nil
	}
	now, e := time.Now(), l.endpoint
	peers := slices.DeleteFunc(e.allPeers(), func(peer *Peer) bool {
		return peer.idle(now) > peer.timeout(3*time.Second, 3) || !peer.uses(l.carries) || !e.active(peer)
	})
	if others := e.others(l); len(peers) == 0 || len(others) == 0 || others[0].suspected.Load() {
		return nil
	}
	detour, err := detourClove(sign())
	for _, peer := range peers {
		peer.notify(notice{lost: now, moved: true, repeats: activeRepeats, detour: detour, suspect: l})
	}
	return err
}

// detourClove wraps a signed LeaseSet for a remote.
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
