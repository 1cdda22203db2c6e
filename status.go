package onelease

import (
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/delegate"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/router"
)

// Status is a snapshot of all parts that a Node runs or knows of.
type Status struct {
	// Leader is the leading balancer's status, or nil if it is unknown. A backend of a cluster has
	// it only on Onelease routers, as last received. It must not be modified.
	Leader *controlpb.Status
	// StoreErr is why a balancer in this process could not commit, or nil.
	StoreErr error
	// Frontends are those in this process, in the order of their routers.
	Frontends []frontend.Status
	// Backend is the first backend. Routers that it cannot reach are included.
	Backend backend.Stats
	// Delegation is nil without a Cluster. Own is nil on stock routers.
	Delegation *delegate.Status
	Own        *OwnStatus
}

// OwnStatus is the status of a Destination on Onelease routers.
type OwnStatus struct {
	// LeaseSet is the status of the LeaseSet that all routers share.
	LeaseSet endpoint.PublisherStatus
	// Routers are in the order of Config, followed by those that the leader names.
	Routers []OwnRouterStatus
	// Owner is the backend that owns the Destination, if Config has a Cluster. It is empty while no
	// owner is known. StandsBy means that another backend is the owner, so this Node uses no
	// router.
	Owner    string
	StandsBy bool
	// Copies is the number of the owner's sessions with visitors that this Node holds as a standby.
	Copies int
	// Unreachable is why new visitors cannot be served. It is nil if they can, or if the Node is a
	// standby.
	Unreachable error
	// Unfit is why a standby Node could not take over, or nil.
	Unfit error
	// Shares means that the Node has Cluster.SAM, and so serves visitors even while it is not the
	// owner. Detached is why it is not attached to the owner, or nil.
	Shares   bool
	Detached error
	// LeaderErr is why the leader of the Cluster cannot be reached, or nil. Owner may be outdated then.
	LeaderErr error
	// Drops counts dropped messages by reason: see endpoint.Endpoint.Drops.
	Drops map[string]uint64
	// Usage reports sessions, refusals and bottlenecks.
	Usage endpoint.Usage
}

// OwnRouterStatus is the status of one Onelease router.
type OwnRouterStatus struct {
	Name string
	// Up means that the router accepts messages. Leases are its inbound tunnels, which follow seconds
	// later.
	Up     bool
	Leases []i2p.Lease
	// Serving means that visitors can arrive through it. It may briefly have no lease, because a
	// lost one is replaced as slowly as on i2pd.
	Serving bool
	// Err is why the router is not Up.
	Err error
	// Draining means that Node.Drain has taken the router out of service.
	Draining bool
	// Traffic counts the router's messages in both directions.
	Traffic endpoint.RouterStats
	// Suspected is set while the router is Up but unresponsive. Suspicions counts how often it
	// became unresponsive, and Losses how often its connection failed.
	Suspected          bool
	Suspicions, Losses uint64
	// Tunnels are the tunnels requested from the router.
	Tunnels i2p.TunnelSpec
	// Embedded is the router if it runs in this process, for its Status.
	Embedded *router.Router
}
