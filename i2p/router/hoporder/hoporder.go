// Package hoporder restricts the positions that a peer may take in a pool's tunnels. A secret key
// divides all peers into quarters, so that few peers ever become the hop adjacent to this router,
// and no peer appears at both ends of a tunnel. Routers enforce the rule, and a balancer that
// selects hops follows it.
//
// This package is unsupported: any release may change, move or delete it.
package hoporder

import (
	"crypto/sha256"

	"github.com/onelease/onelease/i2p"
)

// A Key orders the peers for one direction of one pool.
type Key [32]byte

// NewKey derives a Key from a pool's secret. The inbound and outbound keys differ; otherwise the
// same few routers would be at the far end of the tunnels in both directions.
func NewKey(secret [32]byte, inbound bool) Key {
	direction := "outbound"
	if inbound {
		direction = "inbound"
	}
	return sha256.Sum256(append([]byte(direction), secret[:]...))
}

// Rank returns a peer's position in the order.
func (k Key) Rank(peer i2p.Hash) i2p.Hash {
	var b [64]byte
	copy(b[copy(b[:], k[:]):], peer[:])
	return sha256.Sum256(b[:])
}

// Allows reports whether peer may take the given position in a tunnel. Position 0 is our neighbour.
func (k Key) Allows(peer i2p.Hash, position, length int) bool {
	switch quarter := k.Rank(peer)[0] & 3; {
	case length == 1:
		return true
	case length == 2:
		return int(quarter/2) == position
	case position == 0:
		return quarter == 0
	case position == length-1:
		return quarter == 1
	default:
		return quarter >= 2
	}
}
