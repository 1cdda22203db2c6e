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
	was := l.suspected.Swap(on)
	if newlySuspected := on && !was; !newlySuspected {
		return nil
	}
	now := time.Now()
	peers := l.transferringPeers(now)
	if len(peers) == 0 || !l.hasAlternative() {
		return nil
	}
	detour, err := detourClove(sign())
	for _, peer := range peers { // even without a detour, their messages are resent through other routers
		peer.notify(notice{lostAt: now, affected: true, maxRetransmits: activeRetransmits, detour: detour, suspect: l})
	}
	return err
}

// transferringPeers returns the peers that have a transfer in progress through the router.
func (l *Link) transferringPeers(now time.Time) (peers []*Peer) {
	for _, peer := range l.endpoint.allPeers() {
		recent := peer.idleTime(now) <= peer.timeout(3*time.Second, 3)
		if recent && peer.uses(l.carries) && l.endpoint.active(peer) {
			peers = append(peers, peer)
		}
	}
	return peers
}

// hasAlternative reports whether another router is not suspected.
func (l *Link) hasAlternative() bool {
	others := l.endpoint.otherLinks(l) // the suspected ones are last
	return len(others) > 0 && !others[0].suspected.Load()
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
