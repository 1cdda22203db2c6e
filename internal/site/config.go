package site

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/router"
)

// A Router is one router to use.
type Router struct {
	// Name is unique among the routers: 1 to 64 of a-z, 0-9, ".", "_" and "-".
	Name string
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
	// router that is both occasionally loses visitors to other members.
	Member, Publisher bool
	// Refuge makes it a standby router. After a loss it takes the visitors that no member could serve
	// for minutes. It normally serves nobody, so it can be small. It excludes Member and Publisher.
	Refuge bool
	// DontPublish is how the router interprets i2cp.dontPublishLeaseSet: frontend.Normal if empty,
	// or frontend.Auto to detect it.
	DontPublish frontend.Quirk
	// Own makes it an Onelease router, and replaces all fields but Name. All Routers must be of one
	// kind.
	Own *OwnRouter
	// Dir stores the fencing token across restarts: see frontend.Config. With a Cluster it is
	// required, and is the directory that "onelease cluster join" made for a frontend of this Name.
	Dir string
	// Embedded means that the router is simulated and exits with the program. Package test/embedded
	// sets it. If all Routers are, Config.Dir is optional.
	Embedded bool
}

// An OwnRouter is an Onelease router. The Node, not the router, holds the Destination's encrypted
// sessions. So when one router is lost, visitors continue on the others within a few round trips, even
// those that publish no LeaseSet, such as browsers.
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
	// Tunnels is the Destination's number of outbound tunnels there. If 0, the policy decides: 5 by
	// default. Its inbound tunnels are a share of the LeaseSet's.
	Tunnels int
}

// A Cluster is a group of balancers that run elsewhere.
type Cluster struct {
	// Dir is the backend's directory, created by "onelease cluster join".
	Dir string
	// Balancers are their addresses. If empty, those in the directories are used.
	Balancers []string
	// Standby means that this backend gets new visitors, and on Onelease routers owns the Destination,
	// only while no other can.
	Standby bool
	// Weight is this backend's share of new visitors, 1 to 65535; 0 means 1. On Onelease routers it
	// requires SAM.
	Weight int
	// SAM, on Onelease routers, lets this backend serve together with all others that set it. It is
	// the host:port at which they attach, with mutual TLS, while this one owns the Destination. If
	// it is empty no port is opened, and the backend serves only as the owner.
	SAM string
	// Advertise is the host:port at which the others reach SAM, if that differs.
	Advertise string
	// Listen, if set, opens SAM instead of TCP.
	Listen func(addr string) (net.Listener, error)
	// Dial connects to balancers, frontends and the owner instead of TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// Balancers are several balancers in this process, which outlive the Node. The interface keeps Raft
// and its database out of programs that do not use them.
type Balancers interface {
	// Control returns how a router's frontend reaches them.
	Control(ctx context.Context, router string) (frontend.ControlConfig, error)
	// Balancer returns the working leader, or nil.
	Balancer() *balancer.Balancer
}

// A Backend is one of several that serve the Destination concurrently. Each new visitor goes to one of
// them, and the loss of one affects only its own streams. Within one process this only demonstrates
// failover.
type Backend struct {
	// Name, Weight and Standby are those of backend.Config.
	Name    string
	Weight  int
	Standby bool
	// Service runs on it.
	Service backend.Service
}

// ErrConfig means that a Config is invalid. The message names the field.
var ErrConfig = errors.New("onelease configuration")

// frontend returns the settings of r's frontend.
func (r *Router) frontend() frontend.Config {
	return frontend.Config{
		Name:        r.Name,
		Member:      r.Member,
		Publisher:   r.Publisher,
		Refuge:      r.Refuge,
		Router:      frontend.RouterConfig{Addr: r.Addr, Dial: r.Dial, TLS: r.TLS, User: r.User, Password: r.Password},
		DontPublish: r.DontPublish,
	}
}

// CheckRouters validates each router, and counts the members and publishers. An Onelease router is
// both.
func CheckRouters(routers []Router, policy balancer.Policy) (members, publishers int, err error) {
	names := map[string]bool{}
	for _, r := range routers {
		if names[r.Name] {
			return 0, 0, fmt.Errorf("%w: two Routers are named %q", ErrConfig, r.Name)
		}
		if r.Own != nil {
			r.Member, r.Publisher, r.Refuge = true, true, false
		}
		switch {
		case (r.Own == nil) != (routers[0].Own == nil):
			err = fmt.Errorf("%w: of Routers %q and %q one is a stock router: a LeaseSet lists one kind only", ErrConfig, routers[0].Name, r.Name)
		case r.Own == nil && policy.SelectHops:
			err = fmt.Errorf("%w: %w", ErrConfig, balancer.ErrSelectHops)
		case !frontend.ValidName(r.Name):
			err = fmt.Errorf("%w: a Router's Name is %.80q: want 1 to 64 of a-z, 0-9, \".\", \"_\" and \"-\"", ErrConfig, r.Name)
		case r.Refuge && (r.Member || r.Publisher):
			err = fmt.Errorf("%w: Router %q is a Refuge, and a Member or Publisher: a Refuge has another key than those; use a router of its own", ErrConfig, r.Name)
		case !r.Member && !r.Publisher && !r.Refuge:
			err = fmt.Errorf("%w: Router %q is neither Member nor Publisher: set one, or both", ErrConfig, r.Name)
		case r.Refuge && policy.Rotation != "" && policy.Rotation != balancer.RotateNever:
			err = fmt.Errorf("%w: Router %q is a Refuge, and Policy.Rotation is %q: a Refuge has the key that the others would get; leave Rotation out", ErrConfig, r.Name, policy.Rotation)
		}
		if err != nil {
			return 0, 0, err
		}
		names[r.Name] = true
		members += count(r.Member)
		publishers += count(r.Publisher)
	}
	return members, publishers, nil
}

func count(yes bool) int {
	if yes {
		return 1
	}
	return 0
}
