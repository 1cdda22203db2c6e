package onelease

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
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

// A Cluster is balancers that run elsewhere.
type Cluster struct {
	// Dir is the backend's directory: "onelease cluster join" made it.
	Dir string
	// Balancers are their addresses; those that the directories name if empty.
	Balancers []string
	// Standby says that this backend, above routers of Onelease, is to own the Destination only
	// while no other can.
	Standby bool
	// Dial connects to them, and to Config.Frontends, in place of TCP.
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

// Config is what a Node is made of.
type Config struct {
	// Keys are the Destination's. If nil, those in Dir are used, which are made at
	// the first start: the Destination is the same at the next. Not with a
	// Cluster, which has them.
	Keys *i2p.Keys
	// Dir keeps the state of the balancer, and the keys if they are not given, for
	// one program at a time. It is made if it is not there. Not with Balancers or a
	// Cluster, which have it. If empty, all Routers must be Embedded: then nothing is
	// kept, and the Destination, without Keys, is new at each start.
	Dir string
	// Balancers, if set, are several that the program runs in this process in
	// place of the Node's one: a *cluster.Local. They show what happens when their
	// leader is lost, and protect from nothing. Their Keys are those of the Node;
	// they have the Policy.
	Balancers Balancers
	// Cluster, if set, has balancers that run elsewhere.
	Cluster *Cluster
	// Frontends are those of a Cluster that run elsewhere, by the host:port at
	// which backends attach: with these, and without Routers, the Node is a
	// backend only. On the loopback it attaches in the clear, elsewhere by TLS.
	Frontends []string
	// Routers are at least one member and one publisher, or one that is both. In
	// a Cluster the publisher may be elsewhere.
	Routers []Router
	// OwnRouter, in place of Routers, has the Node run an I2P router of Onelease itself:
	// nothing else needs to be installed. It is young: see docs/security.md.
	OwnRouter bool
	// Replaces, if set, is another program that serves the Destination now, on other routers. It
	// has to retire once this Node has tunnels. Not with Balancers or a Cluster.
	Replaces Predecessor
	// Policy has the balancer's times and sizes; its zero value is a default.
	Policy balancer.Policy
	// AllowShorterTunnels confirms a policy, this one or the Cluster's, of fewer than 3 hops on Onelease
	// routers. Earlier releases ignored it there, so without confirmation it only causes a warning.
	AllowShorterTunnels bool
	// Service runs on the Destination until the Node is closed. Start needs none: the
	// program can Listen and dial by itself.
	Service backend.Service
	// Backends, in place of Service, are several that serve it side by side. Not
	// with a Cluster: there each is a Node of its own.
	Backends []Backend
	// Patience is how long the Service has to end when it is told to, 45 s if 0:
	// backend.HTTP takes up to 30 s, and what was written then up to 5 s to arrive. Of more
	// than 45 s both may take all but 15 s: see backend.TimeToEnd.
	Patience time.Duration
	// Credentials, if set, sign what the service sends in place of Keys: see
	// backend.Config. LeaseSets are signed by Keys all the same.
	Credentials backend.Credentials
	// Logger gets all that the parts say. If nil, slog.Default gets warnings and errors.
	Logger *slog.Logger

	options i2p.Mapping // of a SAM session on Onelease routers
	listed  int         // tunnels in the LeaseSet, on Onelease routers: 5 if 0
}

// ErrConfig says that a Config cannot work; the message names the field.
var ErrConfig = errors.New("onelease configuration")

// ownRouters reports whether the routers are Onelease's own.
func (c *Config) ownRouters() bool { return len(c.Routers) > 0 && c.Routers[0].Own != nil }

// checkOwnRouters checks a Config above routers of Onelease.
func (c Config) checkOwnRouters() error {
	names := map[string]bool{}
	for _, r := range c.Routers {
		switch {
		case r.Own == nil:
			return fmt.Errorf("%w: Router %q is a stock router, and others are Onelease's own: a LeaseSet lists one kind only", ErrConfig, r.Name)
		case !frontend.ValidName(r.Name) || names[r.Name]:
			return fmt.Errorf("%w: a Router's Name is %.80q: want 1 to 64 of a-z, 0-9, \".\", \"_\" and \"-\", another for each", ErrConfig, r.Name)
		}
		names[r.Name] = true
	}
	if err := c.checkTunnels(); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	switch {
	case c.Balancers != nil || len(c.Frontends) > 0 || len(c.Backends) > 0:
		return fmt.Errorf("%w: routers of Onelease, and Balancers, Frontends or Backends: these need stock routers", ErrConfig)
	case c.Cluster != nil:
		return c.checkOwnCluster()
	case c.Dir == "":
		return fmt.Errorf("%w: Dir is not set: name a directory that is kept, for the keys of the Destination and its routers", ErrConfig)
	}
	return nil
}

// checkOwnCluster checks a Config above routers of Onelease in a Cluster.
func (c Config) checkOwnCluster() error {
	for _, r := range c.Routers {
		if r.Own.Dial == nil {
			return fmt.Errorf("%w: Router %q is within this process, where no other backend of the Cluster can use it: run \"onelease router\", and set Own.Dial", ErrConfig, r.Name)
		}
	}
	if c.Keys != nil || c.Dir != "" {
		return errClusterHas
	}
	if c.Cluster.Dir == "" {
		return errClusterDir
	}
	return nil
}

var (
	errClusterHas = fmt.Errorf("%w: a Cluster, and Keys, Dir or Balancers: the Cluster has these", ErrConfig)
	errClusterDir = fmt.Errorf("%w: Cluster.Dir is not set: name the backend's directory, which \"onelease cluster join\" makes", ErrConfig)
)

func (c Config) check() error {
	if c.OwnRouter && len(c.Routers) > 0 {
		return fmt.Errorf("%w: OwnRouter, and Routers: choose one", ErrConfig)
	}
	if c.Replaces != nil && (c.Cluster != nil || c.Balancers != nil) {
		return fmt.Errorf("%w: Replaces, and a Cluster or Balancers: these go on with their own state; leave Replaces out", ErrConfig)
	}
	if c.ownRouters() {
		return c.checkOwnRouters()
	}
	members, publishers, err := checkRouters(c.Routers, c.Policy)
	if err != nil {
		return err
	}
	switch {
	case c.Cluster != nil:
		if err := c.checkCluster(); err != nil {
			return err
		}
	case c.Balancers != nil && c.Keys == nil:
		return fmt.Errorf("%w: Balancers without Keys: give those that they have", ErrConfig)
	case c.Balancers != nil && (c.Dir != "" || c.Policy != balancer.Policy{}):
		return fmt.Errorf("%w: Balancers, and Dir or Policy: give these to them", ErrConfig)
	case c.Balancers == nil && c.Dir == "" && !c.embedded():
		return fmt.Errorf("%w: Dir is not set: name a directory that is kept, for the balancer's state and the Destination's keys", ErrConfig)
	}
	for i, b := range c.Backends {
		if b.Name == "" || b.Service == nil {
			return fmt.Errorf("%w: Backends[%d] has no Name or no Service: set both", ErrConfig, i)
		}
	}
	elsewhere := c.Cluster != nil && len(c.Frontends) > 0
	switch {
	case len(c.Backends) > 0 && (c.Service != nil || c.Cluster != nil):
		return fmt.Errorf("%w: Backends with a Service or a Cluster: choose one", ErrConfig)
	case len(c.Frontends) > 0 && c.Cluster == nil:
		return fmt.Errorf("%w: Frontends without a Cluster: give a backend.Config its own", ErrConfig)
	case members == 0 && !elsewhere:
		return fmt.Errorf("%w: no Router is a Member: nothing would serve", ErrConfig)
	case publishers == 0 && c.Cluster == nil:
		return fmt.Errorf("%w: no Router is a Publisher: nobody would find the Destination", ErrConfig)
	}
	return nil
}

// checkRouters checks each, and counts those in either role.
func checkRouters(routers []Router, policy balancer.Policy) (members, publishers int, err error) {
	names := map[string]bool{}
	for _, r := range routers {
		if names[r.Name] {
			return 0, 0, fmt.Errorf("%w: two Routers are named %q", ErrConfig, r.Name)
		}
		switch {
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

func (c Config) checkCluster() error {
	if len(c.Frontends) > 0 && len(c.Routers) > 0 {
		return fmt.Errorf("%w: Frontends that run elsewhere, and Routers, whose frontends run here: choose one", ErrConfig)
	}
	if c.Keys != nil || c.Dir != "" || c.Balancers != nil {
		return errClusterHas
	}
	if c.Cluster.Dir == "" {
		return errClusterDir
	}
	for _, r := range c.Routers {
		if r.Dir == "" {
			return fmt.Errorf("%w: Router %q has no Dir: with a Cluster each frontend needs its own, which \"onelease cluster join\" makes", ErrConfig, r.Name)
		}
	}
	return nil
}

func count(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// embedded is whether no router is a real one.
func (c Config) embedded() bool {
	for _, r := range c.Routers {
		if !r.Embedded {
			return false
		}
	}
	return len(c.Routers) > 0
}

// members is how many routers serve.
func (c Config) members() int {
	n := 0
	for _, r := range c.Routers {
		n += count(r.Member)
	}
	return n
}
