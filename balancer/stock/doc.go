// Package stock is the leading balancer's planner for stock routers: i2pd or Java I2P over I2CP. The recommended
// setup uses package fleet instead.
//
//	p := stock.New(config)
//	p.TakeOver(state, policy, now)       // for each leadership, until p.StepDown
//	admission, err := p.Admit(ctx, hello)
//	session := p.Attach(admission, stream) // then session.Handle for each message
//	next, err := p.Step(ctx, now)        // again at next, or when woken
//
// A [Planner] decides which LeaseSets are due, and package leasesigning signs them. DESIGN.md has the rationale.
//
// This package is unsupported: any release may change, move or delete it.
//
// # Two kinds of LeaseSet
//
// Stock routers decrypt messages themselves, so a visitor must stay on the router that holds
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
// A drained router (Planner.Drain) is removed from the published LeaseSet but keeps its per-router
// LeaseSet: new visitors use other routers, and current visitors stay. Each renewal of the drained
// router's LeaseSet is followed by newer LeaseSets for the other routers, so that the drained
// router cannot pull back a visitor that has moved.
//
// If a LeaseSet's date is close to the current time, it comes with a fallback LeaseSet that is dated
// one second later and lasts as long as the tunnels. Frontends use that while no balancer runs. The
// date has a resolution of one second, so the more routers there are, the less often each LeaseSet can
// be renewed.
//
// # Keys
//
// The X25519 key of each key epoch is derived from the Destination's signing key
// (i2p.Keys.EpochKey), so the replicated state contains no keys.
package stock
