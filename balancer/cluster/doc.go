// Package cluster runs balancers as a cluster that an operator can form, extend, watch and
// repair. A Node is one balancer: it has a copy of the replicated state (package raftstate) and,
// while it leads, does the leader's work (package balancer).
//
//	err := cluster.Init(cluster.InitConfig{Dir: dir, ID: "b1", Address: "10.0.0.1:7660", Keys: keys, Secret: secret})
//	node, err := cluster.Start(cluster.Config{Dir: dir, Secret: secret})
//	...
//	err = node.Close()
//
// Others join with an invitation:
//
//	err := cluster.Join(ctx, cluster.JoinConfig{Dir: dir, Address: "10.0.0.2:7660", Token: token})
//	node, err := cluster.Start(cluster.Config{Dir: dir, Secret: secret})
//
// # One port
//
// A balancer listens on one port, with TLS 1.3 and the cluster's own certificates: for raft
// between balancers, for the control service of frontends and backends, and for the cluster
// service of operators. ALPN separates raft from the services, and the certificate decides what
// the client may do.
//
// # Permissions
//
// A client without a certificate can only join, and is disconnected after half a minute. A
// frontend may attach and a backend may ask for its permission to sign, each with its own name.
// Raft is for balancers that are members, and other balancers may only ask to become members. A
// guest, whose Destinations are on frontends' routers, may only renew its certificate. All else
// is for operators.
//
// A balancer's key is not sealed, since a locked balancer still votes. So its certificate gives
// no commands. With its directory, an operator gets another certificate from the balancer that
// runs there (Client.Commander).
//
// A certificate is valid for a year. When a node is removed (Change), all balancers refuse its
// certificates and close its connections. It can join again with a new invitation. A removed
// backend's permission to sign is valid until it ends, and the LeaseSets of a removed frontend's
// router are valid for some minutes. A removed balancer has had the CA's key and the
// Destination's keys: if it is hostile, make a new cluster with a new Destination.
//
// # The directory
//
//	node.json        the node's role, name and addresses
//	ca.crt ca.key.sealed
//	                 the cluster's CA, with its key sealed by the Destination's keys
//	node.crt node.key
//	commands.sock    for commands with this directory while the balancer runs
//	destination.age  the Destination's keys, sealed; missing if they are only in memory
//	destinations/    the keys of added Destinations, sealed by the first Destination's
//	raft/            the replicated state
//
// Frontends, backends, guests and operators have node.json, ca.crt, node.crt and
// node.key.
//
// # Keys
//
// A balancer without the Destination's keys is locked: it votes, but hands the leadership to one
// that has them. It gets them from destination.age, or from an operator (Unlock) for as long as
// it runs. They also open the CA's key, so that a locked balancer cannot issue certificates.
package cluster
