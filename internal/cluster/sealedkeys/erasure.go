package sealedkeys

import (
	"encoding/hex"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// An erasure records that the operator has agreed to the deletion of a removed Destination's plain key files.
// It is stored as an invitation that admits nobody, so it needs no state version.

// erasureLifetime is how long a machine may be down, and still learn of an erasure.
const erasureLifetime = 365 * 24 * time.Hour

// ErasureID returns the ID of a Destination's erasure.
func ErasureID(destination i2p.Hash) string { return "erased-" + hex.EncodeToString(destination[:16]) }

// Erasure returns the record of an erasure.
func Erasure(destination i2p.Hash, now time.Time) ledger.Invite {
	return ledger.Invite{ID: ErasureID(destination), Role: ledger.RoleBalancer, Name: "erased", Expires: uint32(now.Add(erasureLifetime).Unix())}
}

// IsErased reports whether the state has a Destination's erasure.
func IsErased(state *ledger.State, destination i2p.Hash) bool {
	_, erased := state.Invites[ErasureID(destination)]
	return erased
}
