package sealedkeys

import (
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// IsErased reports whether the operator has agreed to the deletion of a removed Destination's plain key files.
func IsErased(state *ledger.State, destination i2p.Hash) bool {
	_, erased := state.Invites[ledger.Erasure(destination, time.Now()).ID]
	return erased
}
