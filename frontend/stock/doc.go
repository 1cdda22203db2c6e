// Package stock is the part of a frontend that only stock routers need: i2pd or Java I2P, without an Onelease
// router. The recommended setup uses package driver instead.
//
// A [Router] holds the Destination's I2CP session, reports the router's tunnels to the leading balancer, and
// installs the LeaseSets that the leader signs. The frontend passes it the leader's messages, and it calls
// back through [Leader] and [Tokens]:
//
//	r := stock.New(config)
//	go r.Run(ctx)
//	r.Welcome(idKey) // for each new leader; then r.Handle and r.Pending
//
// The router decrypts messages, and the Router's SAM server passes each packet to a backend. When it detects a
// new visitor's first packet, it installs the LeaseSet again, so that the router bundles it with the
// reply.
//
// While no balancer responds, the Router answers the router's requests with the last LeaseSet for as
// long as that LeaseSet is valid. It reopens a lost session with the last signed configuration, whose
// date i2pd does not check.
//
// [FindQuirk], [TestNetDB] and [ReadsHybrid] test a router with temporary Destinations, and need no Router.
//
// This package is unsupported: any release may change, move or delete it.
//
// # Upstream SAM
//
// With Config.Upstream a Router uses a stock SAM port instead of I2CP. The router then holds
// the keys and publishes its own LeaseSet, so that the last publisher wins, and only raw datagrams
// without ports pass.
package stock
