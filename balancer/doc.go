// Package balancer does the leader's work for one Destination: it collects the routers' inbound
// tunnels from their frontends, chooses leases, signs and distributes LeaseSets, and decides when
// they are published.
//
// A Balancer carries no packets. While no balancer runs, frontends keep serving with their last
// LeaseSet and its fallback.
//
//	b, err := balancer.New(balancer.Config{Keys: keys, Store: store})
//	controlpb.RegisterControlServer(grpcServer, b.Control())
//	err = b.Run(ctx)
//
// # Two kinds of router
//
// A Destination runs either on stock routers (i2pd or Java I2P) or on Onelease routers; a LeaseSet
// never mixes them. Stock routers decrypt messages themselves, so a visitor must stay on the router
// that holds its session, and this package plans their LeaseSets as described below. Onelease
// routers only relay encrypted messages to one backend, the owner, so any router can carry any
// visitor. Package fleet plans their tunnels and LeaseSets, and the Balancer commits and signs
// those LeaseSets in the same way.
//
// # Two kinds of LeaseSet
//
// On stock routers, the published (merged) LeaseSet lists the leases of all serving routers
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
// # Order
//
// Each LeaseSet is built, committed to the replicated state as {seq, published, digest}, signed
// exactly as committed, and then sent. If its date is close to the current time, it comes with a
// fallback LeaseSet that is dated one second later and lasts as long as the tunnels. The published
// date increases across all LeaseSets of the Destination, so that a visitor that moves to another
// router accepts that router's newer LeaseSet. The date has a resolution of one second, so the more
// routers there are, the less often each LeaseSet can be renewed.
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
// See DESIGN.md for the rationale.
package balancer
