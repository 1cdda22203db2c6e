package onelease

import (
	"github.com/onelease/onelease/internal/site"
)

// The parts of a Config, and a Node's status. Their definitions document each field.
type (
	// A Router is a stock router, with the Addr of its I2CP port and its role as Member, Publisher or
	// Refuge, or an Onelease router if Own is set. Each has a unique Name.
	Router = site.Router
	// An OwnRouter is an Onelease router: an embedded one by its Config, one that several Nodes share
	// by Running, or "onelease router" by the Dial method of what link.ReadAccess returns. Length and
	// Tunnels override the policy.
	OwnRouter = site.OwnRouter
	// A Cluster is a group of balancers that run elsewhere. Its Dir is the backend's directory, which
	// "onelease cluster join" made.
	Cluster = site.Cluster
	// Balancers are several balancers in this process: a *cluster.Local.
	Balancers = site.Balancers
	// A Backend is one of several that serve the Destination concurrently, with a Name, a Weight and
	// a Service.
	Backend = site.Backend
	// A Predecessor is a program that publishes the Destination until a Node replaces it. A *Node is one.
	Predecessor = site.Predecessor

	// Status is a snapshot of a Node's balancer, frontends and backend.
	Status = site.Status
	// OwnStatus is the part of it that exists only on Onelease routers.
	OwnStatus = site.OwnStatus
	// OwnRouterStatus is the status of one Onelease router.
	OwnRouterStatus = site.OwnRouterStatus
)

// KeysFile is the file in Config.Dir that has the keys of a Node without Config.Keys. i2p.ReadKeyFile
// reads it.
const KeysFile = site.KeysFile

var (
	// ErrConfig means that a configuration cannot work. The message names the field.
	ErrConfig = site.ErrConfig
	// ErrKeysLost is an ErrConfig: Config.Dir has the state of a Destination, but not its keys.
	ErrKeysLost = site.ErrKeysLost
	// ErrPatience means that the service did not return within Config.Patience. Its streams are reset.
	ErrPatience = site.ErrPatience
)
