// Package balancer turns the tunnels of all routers into one LeaseSet. It is the balancer of I2P's
// proposal 140: one works at a time, has the routers build tunnels, and fails over to another. In the
// recommended setup every machine runs one for each Destination, and Raft elects the leader.
//
// The leading [Balancer] orders tunnels from the Onelease routers through their frontends, lists them
// on the schedule of a single router, signs each LeaseSet, and has one router publish it. It carries no
// packets, so without a leader a site can serve until its LeaseSet expires. ARCHITECTURE.md names the
// code for each of the proposal's messages, and DESIGN.md has the rationale.
//
// A reader of the recommended setup can skip the files named stock*.go, which serve only stock routers.
// Of frontend.go that reader needs only the drains. own.go has the code for Onelease routers.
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
// The runnable example of [github.com/onelease/onelease/balancer/cluster] starts three balancers, and
// kills the leader. The script examples/ha-cluster/run.sh does that with whole machines.
//
// # Leadership
//
// A Balancer works only while its Store is the leader and has caught up. It starts with the
// frontends in the replicated state, and dates LeaseSets by their clocks.
//
// # Keys
//
// The X25519 key of each key epoch is derived from the Destination's signing key
// (i2p.Keys.EpochKey), so the replicated state contains no keys.
//
// # Another mode: stock routers
//
// A Destination can instead run on i2pd or Java I2P over I2CP; a LeaseSet never mixes the two kinds of
// router. Stock routers decrypt messages themselves, so a visitor must stay on the router that holds
// its session. That takes two kinds of LeaseSet.
//
// The published (merged) LeaseSet lists the leases of all serving routers
// (members). All publishers receive the same bytes, because a router publishes again if a floodfill
// returns a different LeaseSet. A serving router that does not publish receives a short-lived
// per-router LeaseSet that lists only its own leases. The router sends that LeaseSet with its
// replies, which keeps a visitor on the router that holds the visitor's session. Without per-router
// LeaseSets, stock routers lose more than half of the two-way traffic.
//
// A router that both serves and publishes has only the published LeaseSet, so its visitors may use
// other routers.
//
// A drained router (Balancer.Drain) is removed from the published LeaseSet but keeps its per-router
// LeaseSet: new visitors use other routers, and current visitors stay. Each renewal of the drained
// router's LeaseSet is followed by newer LeaseSets for the other routers, so that the drained
// router cannot pull back a visitor that has moved.
//
// If a LeaseSet's date is close to the current time, it comes with a fallback LeaseSet that is dated
// one second later and lasts as long as the tunnels. Frontends use that while no balancer runs. The
// date has a resolution of one second, so the more routers there are, the less often each LeaseSet can
// be renewed.
package balancer
