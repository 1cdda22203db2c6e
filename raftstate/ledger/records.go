package ledger

import (
	"crypto/sha256"
	"encoding/hex"
	"math"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
)

// State.Invites also holds four kinds of records that admit nobody, since they have no secret. They are stored as
// invites so that they need no state version. The ID determines the kind.

// An InviteKind is the meaning of an Invite.
type InviteKind int

// The kinds of Invite.
const (
	KindInvitation InviteKind = iota // lets one node join
	KindRemoval                      // refuses the certificates that a node had when it was removed
	KindBan                          // refuses all certificates of a removed machine, until it joins again
	KindDeferral                     // a balancer has given up its vote until a third can vote
	KindErasure                      // the operator has agreed to the deletion of a removed Destination's plain key files
)

const (
	removalPrefix  = "removed-"
	banSuffix      = "-machine" // follows the ID of the balancer's removal
	deferralPrefix = "deferred-"
	erasurePrefix  = "erased-"

	// never is the expiry of a record that stays until it is removed.
	never = math.MaxUint32
	// erasureLifetime is how long a machine may be down, and still learn of an erasure.
	erasureLifetime = 365 * 24 * time.Hour
)

// Kind returns the meaning of i.
func (i Invite) Kind() InviteKind {
	isRemoval := strings.HasPrefix(i.ID, removalPrefix)
	switch {
	case isRemoval && strings.HasSuffix(i.ID, banSuffix):
		return KindBan
	case isRemoval:
		return KindRemoval
	case strings.HasPrefix(i.ID, deferralPrefix):
		return KindDeferral
	case strings.HasPrefix(i.ID, erasurePrefix):
		return KindErasure
	}
	return KindInvitation
}

// Removal returns the record of a node's removal. identity is the full name in the node's certificates.
// The caller sets the node's Role, Name and Destination, and Expires.
func Removal(identity string) Invite { return Invite{ID: removalPrefix + digestOf(identity)} }

// Ban returns the record of a machine's removal. identity is that of its balancer, as for Removal.
func Ban(identity, machine string) Invite {
	return Invite{ID: Removal(identity).ID + banSuffix, Role: RoleBalancer, Name: machine, Expires: never}
}

// Deferral returns the record of a balancer's deferred vote.
func Deferral(balancer string) Invite {
	return Invite{ID: deferralPrefix + digestOf(balancer), Role: RoleBalancer, Name: balancer, Expires: never}
}

// Erasure returns the record of an erasure that is agreed at the given time.
func Erasure(destination i2p.Hash, now time.Time) Invite {
	expires := uint32(now.Add(erasureLifetime).Unix())
	return Invite{
		ID:      erasurePrefix + hex.EncodeToString(destination[:16]),
		Role:    RoleBalancer,
		Name:    "erased",
		Expires: expires,
	}
}

func digestOf(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:16])
}
