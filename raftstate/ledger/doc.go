// Package ledger defines the state that a service's balancers share: the frontends with their
// tunnel pools, and the last LeaseSets of each Destination. It is a small state machine: a State,
// and commands that return a new one.
//
//	seq, published := store.State().Destination(hash).Next(time.Now())
//	_, err = store.Apply(ctx, ledger.Issue(hash, ledger.Record{Seq: seq, Published: published, ...}))
//	...       // err == nil: sign exactly that LeaseSet
//
// It provides a fencing token: no two LeaseSets of a Destination ever have the same seq, which
// increases in command order. So does published, except after RewindDate.
//
// It holds no LeaseSets, keys or clock: the balancer decides when to issue a LeaseSet, and whether
// a pool is alive. Other packages store the state: raftstate replicates it among several balancers
// with raft, and balancer/solo keeps it in a file for a single one. This package imports neither,
// so that a program with one balancer does not link raft.
//
// The formats are in statepb/state.proto.
package ledger

// Names of the files that identify which package keeps its state in a directory. The other package
// must not use that directory, since a new state would not know the last LeaseSets.
const (
	// RaftFile is a file of package raftstate.
	RaftFile = "raft.db"
	// SoloFile is the file of package balancer/solo.
	SoloFile = "ledger.bin"
)
