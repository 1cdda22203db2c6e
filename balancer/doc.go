// Package balancer turns the tunnels of all routers into one LeaseSet. It is the balancer of I2P's
// proposal 140: one works at a time, has the routers build tunnels, and fails over to another. In the
// recommended setup every machine runs one for each Destination, and Raft elects the leader.
//
// The leading [Balancer] orders tunnels from the Onelease routers through their frontends, lists them
// on the schedule of a single router, signs each LeaseSet, and has one router publish it. It carries no
// packets, so without a leader a site can serve until its LeaseSet expires. ARCHITECTURE.md names the
// code for each of the proposal's messages, and DESIGN.md has the rationale.
//
// This package has the leadership, the streams to frontends and the delegations. Package fleet plans for
// Onelease routers, and package stock for stock routers. Package leasesigning dates, commits and signs for both.
//
// # Running one
//
// [github.com/onelease/onelease.Start] and [github.com/onelease/onelease/machine.Run] run a Balancer,
// so most programs need only [Policy]. Its Store comes from package raftstate, or on a single machine
// from package solo:
//
//	b, err := balancer.New(balancer.Config{Keys: keys, Store: store})
//	b.Register(grpcServer)
//	err = b.Run(ctx)
//
// examples/assembly connects three such balancers to frontends and a backend by hand.
//
// The runnable example of [github.com/onelease/onelease/balancer/controlplane] starts three balancers, and
// kills the leader. The script examples/ha-cluster/run.sh does that with whole machines.
//
// # Leadership
//
// A Balancer works only while its Store is the leader and has caught up. It starts with the
// frontends in the replicated state, and dates LeaseSets by their clocks.
//
// # Another mode: stock routers
//
// A Destination can instead run on i2pd or Java I2P over I2CP. A LeaseSet never mixes the two kinds of
// router: in a cluster, the first frontend or backend to attach determines the kind.
package balancer
