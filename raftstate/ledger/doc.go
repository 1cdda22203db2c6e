// Package ledger defines the state that a service's balancers share: the frontends with their
// tunnel pools, and the last LeaseSets of each Destination. It is a small state machine: a State,
// and commands that return a new one.
//
//	seq, published := store.State().Destination(hash).Next(time.Now())
//	_, err = store.Apply(ctx, ledger.Issue(hash, ledger.Record{Seq: seq, Published: published, ...}))
//	...       // err == nil: sign exactly that LeaseSet
//
// The ledger provides a fencing token: no two LeaseSets of a Destination ever have the same seq,
// which increases in command order. The published date also increases, except after RewindDate.
//
// The ledger holds no LeaseSets or keys, and has no clock: the balancer decides when to issue a
// LeaseSet, and whether a pool is alive. Other packages store the state: raftstate replicates it
// among several balancers with raft, and balancer/solo keeps it in a file for a single balancer.
// This package imports neither, so that a program with one balancer does not link raft.
//
// The formats are in statepb/state.proto.
//
// This package is unsupported: any release may change, move or delete it.
package ledger

// Names of the files that identify which package keeps its state in a directory. The other package
// must not use that directory, since it would start with an empty state that lacks the last
// LeaseSets.
const (
	// RaftFile is the database of package raftstate.
	RaftFile = "raft.db"
	// SoloFile is the state file of package balancer/solo.
	SoloFile = "ledger.bin"
)
