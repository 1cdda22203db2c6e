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
	// Name tells the routers apart: 1 to 64 of a-z, 0-9, ".", "_" and "-".
	Name string
	// Addr is its I2CP address, "host:port".
	Addr string
	// Dial, if set, connects in place of TCP to Addr.
	Dial func(ctx context.Context) (net.Conn, error)
	// TLS, if set, is used above the connection. Without it the private keys
	// of LeaseSets cross it in the clear: it has to stay within the machine.
	TLS *tls.Config
	// User and Password are for Java I2P with i2cp.auth.
	User, Password string
	// Member says that the router serves, Publisher that it publishes the
	// LeaseSet. A router that is both does not keep its own remotes as well.
	Member, Publisher bool
	// Refuge says that the router takes in, after a loss, the visitors that no
	// other could serve before minutes. In normal times it serves nobody: a
	// small router will do. It is neither Member nor Publisher.
	Refuge bool
	// DontPublish is how the router reads i2cp.dontPublishLeaseSet:
	// frontend.Normal if empty, frontend.Auto to find out.
	DontPublish frontend.Quirk
	// Own, in place of all fields but Name, makes it a router of Onelease itself, or a link
	// to one. All Routers are of one kind.
	Own *OwnRouter
	// Dir keeps the place of the newest LeaseSet over restarts: see
	// frontend.Config. With a Cluster it is required: "onelease cluster join"
	// made it, for a frontend of this Name.
	Dir string
	// Embedded says that the router is no real one and ends with the program:
	// package test/embedded sets it. If all Routers are, nothing needs to be
	// remembered, and Config.Dir can be left out.
	Embedded bool
}

// An OwnRouter is an I2P router of Onelease itself. The Destination's encrypted sessions are
// above all such routers, in the Node: when one is lost visitors go on by the others within
// a few round trips, also those that publish nothing, as browsers do.
type OwnRouter struct {
	// Dial connects to a router that is another process, "onelease router", maybe on
	// another machine. The connection must be private: see package i2p/router/link.
	Dial func(ctx context.Context) (net.Conn, error)
	// Config is of a router in this process, if Dial is nil. Without Dir it is in that of
	// the Node.
	Config router.Config
	// Running, instead of Dial and Config, is a router in this process that several Nodes can share.
	// The caller starts it, and closes it after them.
	Running *router.Router
	// Length is how many hops its tunnels have. If 0, the policy decides: 3 by default.
	Length int
	// Tunnels are how many outbound tunnels the Destination has there. If 0, the policy decides, or
	// else they are 5. Of inbound ones it has a share of the LeaseSet's 5.
	Tunnels int
}

// A Cluster is balancers that run elsewhere.
type Cluster struct {
	// Dir is the backend's directory: "onelease cluster join" made it.
	Dir string
	// Balancers are their addresses; those that the directories name if empty.
	Balancers []string
	// Standby means that this backend gets new visitors, and on Onelease routers owns the Destination,
	// only while no other can.
	Standby bool
	// Weight is this backend's share of new visitors, 1 to 65535; 0 means 1. On Onelease routers it
	// requires SAM.
	Weight int
	// SAM, on Onelease routers, has this backend serve together with all others that set it. It is the
	// host:port at which they attach, by mutual TLS, while this one owns the Destination. If it is empty no
	// port is opened, and the backend serves only as the owner.
	SAM string
	// Advertise is the host:port at which the others reach SAM, if that differs.
	Advertise string
	// Listen, if set, opens SAM instead of TCP.
	Listen func(addr string) (net.Listener, error)
	// Dial connects to balancers, frontends and the owner instead of TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// Balancers are several in this process, which outlive the Node. That they are
// not the Node's own keeps raft and its database out of the programs that have
// one, or a Cluster.
type Balancers interface {
	// Control is how the frontend of a router reaches them.
	Control(ctx context.Context, router string) (frontend.ControlConfig, error)
	// Balancer is the one that leads and works, nil while none does.
	Balancer() *balancer.Balancer
}

// A Backend is one of several that serve the Destination side by side: each new
// visitor goes to one of them, and if that is lost only its own streams are. In one
// process that shows what happens, and protects from nothing.
type Backend struct {
	// Name, Weight and Standby are those of backend.Config.
	Name    string
	Weight  int
	Standby bool
	// Service runs on it.
	Service backend.Service
}

// ErrConfig says that a Config cannot work; the message names the field.
var ErrConfig = errors.New("onelease configuration")

// frontend is what r says of its frontend.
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

// CheckRouters checks each router, and counts those in either role. An Onelease router has both.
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
