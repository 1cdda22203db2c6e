// Package ledgertest provides commands and values for testing packages that store a ledger.
//
// This package is unsupported: any release may change, move or delete it.
package ledgertest

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"pgregory.net/rapid"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

// Hash returns the hash of the nth test Destination.
func Hash(n int) i2p.Hash { return i2p.Hash(sha256.Sum256(fmt.Append(nil, "destination ", n))) }

// Record returns a record with the given seq, from which it derives the dates and the digest.
func Record(seq uint64, frontend string) ledger.Record {
	published := uint32(1_700_000_000 + seq)
	return ledger.Record{
		Seq:       seq,
		Published: published,
		Expires:   published + 600,
		Frontend:  frontend,
		Digest:    sha256.Sum256(fmt.Append(nil, seq)),
	}
}

// Records returns n records with consecutive sequence numbers, starting at first.
func Records(first uint64, n int) []ledger.Record {
	rs := make([]ledger.Record, n)
	for i := range rs {
		rs[i] = Record(first+uint64(i), "")
	}
	return rs
}

// Leases returns n leases with distinct gateways.
func Leases(n int) []i2p.Lease {
	ls := make([]i2p.Lease, n)
	for i := range ls {
		ls[i] = i2p.Lease{Gateway: Hash(1000 + i), Tunnel: uint32(i + 1), End: time.Unix(1_700_000_600, 0)}
	}
	return ls
}

// Invite returns a balancer's invite that is valid for 100 s from InviteTime.
func Invite(id string) ledger.Invite {
	return ledger.Invite{
		ID:           id,
		SecretDigest: Hash(77),
		Role:         ledger.RoleBalancer,
		Name:         "node-7",
		Voter:        true,
		Expires:      1_700_000_100,
	}
}

// Delegation returns a backend's delegation.
func Delegation(backend string) ledger.Delegation {
	return ledger.Delegation{Backend: backend, Key: []byte(strings.Repeat("k", 32)), SigType: 7, Expires: 1_700_086_400}
}

// FullPolicy is a policy with every field of version 2 set.
var FullPolicy = ledger.Policy{
	Tunnels:        3,
	Hops:           -1,
	MergedLife:     10 * time.Minute,
	MergedRefresh:  time.Minute,
	OwnLife:        90 * time.Second,
	OwnRefresh:     1500 * time.Millisecond,
	Rotation:       "after-hello",
	DrainLimit:     time.Hour,
	HandOverKeys:   true,
	DelegationLife: 24 * time.Hour,
}

// InviteTime is the time at which the test invites are created and used.
var InviteTime = time.Unix(1_700_000_000, 0)

// Term is the term of the files in testdata.
const Term = 4

// Commands1 returns commands that cover every operation and field of version 1.
func Commands1() []*statepb.Command {
	return []*statepb.Command{
		ledger.PutFrontend("router-1", Hash(1), ledger.Roles{Member: true}),
		ledger.PutFrontend("router-2", Hash(1), ledger.Roles{Member: true, Publisher: true}),
		ledger.PutFrontend("gone", Hash(1), ledger.Roles{Publisher: true}),
		ledger.ReportPool("router-1", ledger.Pool{Up: true, Leases: Leases(3)}),
		ledger.ReportPool("router-2", ledger.Pool{Up: false, Leases: Leases(1)}),
		ledger.SetEpoch(Hash(1), 2, "member lost"),
		ledger.Issue(Hash(1), Record(1, ""), Record(2, "router-1"), Record(3, "gone")),
		ledger.Issue(Hash(2), Record(1, "")),
		ledger.RemoveFrontend("gone"),
	}
}

// Commands2 returns Commands1 followed by commands that cover every operation of version 2.
func Commands2() []*statepb.Command {
	return append(Commands1(),
		ledger.SetGeneration(1_700_000_000_123),
		ledger.PutPolicy(Hash(1), FullPolicy),
		ledger.Delegate(Hash(1), Delegation("backend-1")),
		ledger.Delegate(Hash(2), Delegation("gone")),
		ledger.RemoveDelegation(Hash(2), "gone"),
		ledger.PutInvite(Invite("left"), InviteTime),
		ledger.PutInvite(Invite("used"), InviteTime),
		ledger.UseInvite("used", InviteTime),
		ledger.PutInvite(Invite("removed"), InviteTime),
		ledger.RemoveInvite("removed"),
		ledger.Issue(Hash(2), Record(2, "")),
		ledger.PutFrontend("refuge", Hash(2), ledger.Roles{Refuge: true}),
	)
}

// Encode is like State.Encode, but fails the test on error.
func Encode(t rapid.TB, s *ledger.State) []byte {
	t.Helper()
	b, err := s.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return b
}
