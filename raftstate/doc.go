// Package raftstate replicates the common state of a service's balancers, a ledger.State, using
// hashicorp/raft.
//
//	store, err := raftstate.Open(raftstate.Config{ID: "balancer-1", Dir: "/var/lib/onelease/balancer"})
//	...
//	defer store.Close()
//	if leading := <-store.LeaderCh(); leading {
//		err := store.Barrier(ctx) // from here on State includes all that earlier leaders committed
//		d := store.State().Destination(hash)
//		seq, published := d.Next(time.Now())
//		_, err = store.Apply(ctx, ledger.Issue(hash, ledger.Record{Seq: seq, Published: published, ...}))
//		...                       // err == nil: sign exactly that LeaseSet
//	}
//
// The package guarantees that the sequence numbers and published dates of LeaseSets increase in log
// order, whichever leaders issue them. A leader signs only LeaseSets that Apply has accepted, and a
// deposed leader's Apply fails, so no two balancers sign LeaseSets with the same numbers.
//
// A Store without a Transport is a cluster of one. With Transports, the first node is opened with
// Bootstrap, and the leader adds the others, which wait for it:
//
//	transport, err := raftstate.NewTransport(raftstate.TransportConfig{ID: "balancer-2", Cluster: "...", ...})
//	store, err := raftstate.Open(raftstate.Config{ID: "balancer-2", Dir: dir, Transport: transport})
//	...
//	err = leader.AddMember(ctx, "balancer-2", "192.0.2.2:7650", true)
//
// During an upgrade, nodes of two versions of this program work together. A newer format is
// written only when all of them can read it.
//
// The files are in raft-boltdb's format, with commands and snapshots as defined in
// statepb/state.proto.
package raftstate
