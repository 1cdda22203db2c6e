package onelease

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/router"
)

// A Router describes one of the routers that a Node uses. The recommended setup needs only Name and
// Edge. The fields from Addr on are for stock routers, over I2CP.
type Router struct {
	// Name is unique among the routers: 1 to 64 of a-z, 0-9, ".", "_" and "-".
	Name string
	// Edge, instead of Addr, is the data directory of an i2pd on this machine, such as /var/lib/i2pd.
	// The Node embeds an Onelease router whose only peer is that i2pd, so the network sees only
	// i2pd. This is the recommended kind of router. It is short for Own.Config.Edge; Own may hold
	// further settings, such as Config.EdgeAddress. An i2pd that has never run is awaited, provided
	// that another Edge has run.
	Edge string
	// Own makes it an Onelease router, and replaces all fields but Name. All Routers must be of one
	// kind.
	Own *OwnRouter

	// Addr is its I2CP address, "host:port".
	Addr string
	// Dial, if set, replaces the TCP connection to Addr.
	Dial func(ctx context.Context) (net.Conn, error)
	// TLS, if set, encrypts the connection. Without it the LeaseSets' private keys are sent in the
	// clear, so the router must be on this machine.
	TLS *tls.Config
	// User and Password are for Java I2P with i2cp.auth.
	User, Password string
	// Member means that the router serves visitors, and Publisher that it publishes the LeaseSet. A
	// router that is both serves alone or is a spare, and draining it interrupts its visitors.
	Member, Publisher bool
	// Refuge makes it a standby router. After a loss it takes the visitors that no member could
	// serve for minutes. It normally serves no visitors, so it can be small. It cannot be combined
	// with Member or Publisher.
	Refuge bool
	// DontPublish is how the router interprets i2cp.dontPublishLeaseSet: frontend.Normal if empty,
	// or frontend.Auto to detect it.
	DontPublish frontend.Quirk
	// Dir stores the fencing token across restarts: see frontend.Config. With a Cluster it is
	// required, and is the directory that "onelease cluster join" created for a frontend with this
	// Name.
	Dir string
	// Simulated means that the router exits with the program, like those of package test/embedded. If all
	// Routers are Simulated, Config.Dir is optional.
	Simulated bool
}

// An OwnRouter is an Onelease router. The Node, not the router, holds the Destination's encrypted
// sessions. When a router is lost, visitors therefore continue on the remaining routers within a
// few round trips. That includes visitors that publish no LeaseSet, such as browsers.
type OwnRouter struct {
	// Dial connects to "onelease router", which may run on another machine. The connection must be
	// private: see package i2p/router/link.
	Dial func(ctx context.Context) (net.Conn, error)
	// Config describes an embedded router, if Dial is nil. Its Dir defaults to a subdirectory of the
	// Node's.
	Config router.Config
	// Running, instead of Dial and Config, is a router in this process that several Nodes can share.
	// The caller starts it, and closes it after them.
	Running *router.Router
	// Length is the number of hops of its tunnels. If 0, the policy decides: 3 by default.
	Length int
	// Tunnels is the Destination's number of outbound tunnels on this router. If 0, the policy
	// decides: 5 by default, as in i2pd. The router's inbound tunnels are a share of the
	// LeaseSet's.
	Tunnels int
	// HasEdge declares that Dial leads to a router behind an edge. The Node also learns that from the
	// router, but only once it responds.
	HasEdge bool
	// AllowDirect confirms that this router may connect without an edge: to the public network, or although
	// other routers of the Destination are behind edges. It then exposes the site. Without confirmation it is refused:
	// with ErrConfig if that is evident from the Config, and otherwise it is reported as down.
	AllowDirect bool
}
