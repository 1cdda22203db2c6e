// Package raftstate elects the leader among a site's balancers, and replicates their common state, a
// [ledger.State], using hashicorp/raft. That is the failover of the one active balancer in I2P's
// proposal 140. In the recommended setup every machine of a cluster runs one [Store], which
// [github.com/onelease/onelease/machine.Run] or "onelease up --cluster" opens.
//
// The package guarantees that the sequence numbers and published dates of LeaseSets increase in log
// order, whichever leaders issue them. A leader signs only LeaseSets that Apply has accepted, and a
// deposed leader's Apply fails, so no two balancers sign LeaseSets with the same numbers. The
// package's runnable example shows those steps.
//
// The first node is opened with Bootstrap, and the leader adds the others, which wait for it:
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
//
// A Store without a Transport is a cluster of one. A site without a cluster uses package balancer/solo
// instead, which needs no Raft.
package raftstate
