// Package controlplane is the control plane of a cluster: the balancers that keep its members and choose its
// leader and owners, and the client that commands them. A cluster serves one or more Destinations. A Node is one
// balancer: it has a copy of the replicated state (package raftstate) and, while it is the leader,
// runs a balancer.Balancer for each Destination.
//
//	err := controlplane.Init(controlplane.InitConfig{Dir: dir, ID: "b1", Address: "10.0.0.1:7660", Keys: keys, Secret: secret})
//	node, err := controlplane.Start(controlplane.Config{Dir: dir, Secret: secret})
//	...
//	err = node.Close()
//
// Others join with an invitation:
//
//	err := controlplane.Join(ctx, controlplane.JoinConfig{Dir: dir, Address: "10.0.0.2:7660", Token: token})
//	node, err := controlplane.Start(controlplane.Config{Dir: dir, Secret: secret})
//
// This package is unsupported: any release may change, move or delete it.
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
// A client without a certificate can only join, and is disconnected after 30 s. A frontend may
// attach, and a backend may request a delegation for its Destination, each under its own name. Raft
// is for member balancers; other balancers may only ask to become members. A guest may only renew
// its certificate. Everything else requires an operator.
//
// A balancer's TLS key is not sealed, since a locked balancer still votes. Its certificate
// therefore carries no operator rights; see Client.Commander.
//
// Certificates are valid for a year. When a node is removed, all balancers refuse its certificates
// and close its connections. It can join again with a new invitation. A removed backend's delegation
// stays valid until it expires, and a removed frontend's LeaseSets for some minutes. A removed
// balancer has had the CA's key and all Destinations' keys: if it is hostile, create a new cluster
// with new Destinations.
//
// # The directory
//
//	node.json        the node's role, name and addresses
//	ca.crt ca.key.sealed
//	                 the cluster's CA, with its key sealed by the Destination's keys
//	node.crt node.key
//	commands.sock    for commands with this directory while the balancer runs; they need commands.sock.cookie
//	destination.age  the Destination's keys, sealed; missing if they are only in memory
//	destinations/    the keys of added Destinations, sealed by the first Destination's
//	raft/            the replicated state
//
// Frontends, backends, guests and operators have node.json, ca.crt, node.crt and
// node.key.
//
// # Keys
//
// A balancer without the first Destination's keys is locked: it votes, but passes the leadership to
// an unlocked one. It reads them from destination.age, or gets them from an operator (Unlock) until
// it exits. They also open the CA's key and the keys of added Destinations (Conn.Add).
package controlplane
