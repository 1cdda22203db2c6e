package doctor

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/routerenv"
	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/samvisit"
)

// Config describes the setup to check. The zero value has nothing to check.
type Config struct {
	// Dir is a cluster node's directory, and Site the directory of onelease up.
	Dir, Site string
	// State, if set, returns the damage in that directory.
	State func() error
	// Balancers are the host:port addresses to query instead of those in Dir.
	Balancers []string
	// Keys are the paths of Destination key files. Destinations are the hashes of further
	// Destinations to look up.
	Keys         []string
	Destinations []i2p.Hash
	// Secrets are other files that only their owner may read.
	Secrets []string
	// Certificates are PEM files that a server presents.
	Certificates []string
	// Routers are the routers of the setup. Others means that the setup has further routers, so a
	// missing role is not a fault.
	Routers []Router
	Others  bool
	// Access lists the access files of Onelease routers.
	Access []string
	// Edges are the i2pd routers behind which Onelease routers run.
	Edges []Edge
	// UnreachableEdges are the directories of further edges, which a running process uses but doctor cannot open.
	UnreachableEdges []string
	// Services are the services to examine.
	Services []Service
	// Listeners are ports that the setup opens.
	Listeners []Listener
	// Cluster queries the leader of Dir's cluster, or the Site, for its status. It is nil if there
	// is neither.
	Cluster func(ctx context.Context) (rolestatus.ClusterStatus, error)
	// RouterDir is the directory of onelease router. Status returns the checks of that process or,
	// if RouterDir is empty, of the Site. Status is nil if neither directory is set.
	RouterDir string
	Status    func(ctx context.Context) ([]admin.Check, error)
	// Visit, if set, fetches the running sites through the network.
	Visit func(ctx context.Context) ([]visit.Result, error)
	// SAM are the host:port addresses of stock routers' SAM ports, through which Visit's sites are fetched too.
	SAM []string
	// Consoles are the host:port addresses of i2pd web consoles on this machine. They show the
	// Destinations that the router itself hosts, and the leases that it stores as a floodfill.
	Consoles []string
	// Life states whether the setup is running.
	Life Life
	// Quick skips the checks that take up to two minutes: tunnels and publish-option.
	Quick bool
	// Progress, if set, is called every few seconds with the checks in progress.
	Progress func([]Pending)

	// Stored and Hosted, if set, replace the requests to a web console. Space, Addresses and Dial,
	// if set, replace the corresponding system calls.
	Stored    func(ctx context.Context, console string, hash i2p.Hash) ([]Tunnel, error)
	Hosted    func(ctx context.Context, console string, hash i2p.Hash) (bool, error)
	Space     func(path string) (Space, error)
	Addresses func() ([]string, error)
	Dial      func(ctx context.Context, addr string) (net.Conn, error)
	// BBR, if set, replaces the test for that TCP congestion control.
	BBR func() error
	// EdgeSources, if set, replaces the list of addresses from which an edge could be dialed.
	EdgeSources func() ([]netip.Addr, error)
	// Hostnames and Listening replace the machine's names and its table of sockets, if set.
	Hostnames func() []string
	Listening func(network string, port uint16) ([]netip.Addr, error)

	// greetEdge, if set, replaces the handshake with an edge. One process cannot have two clocks.
	greetEdge func(*edgeProbe, context.Context) error
	// fetchThroughSAM, if set, replaces samvisit.Fetch, which needs real sockets.
	fetchThroughSAM func(ctx context.Context, samAddr, address string, port uint16) samvisit.Result
}

// A Router is a router of the setup, identified by its I2CP address.
type Router struct {
	Name, Addr string
	// Member and Publisher are its roles.
	Member, Publisher bool
	// Own means that it is an Onelease router, which can be both member and publisher without
	// losing visitors.
	Own bool
	// DontPublish is the configured interpretation of i2cp.dontPublishLeaseSet by this router. The
	// default is Normal.
	DontPublish frontend.Quirk
	// User and Password are for Java I2P with i2cp.auth.
	User, Password string
}

// A Listener is a port that the setup opens.
type Listener struct {
	// Addr is host:port.
	Addr string
	// TLS means that the port requires TLS.
	TLS bool
}

// A Life states whether the setup is running while it is checked.
type Life int

// Values of Life. A LeaseSet in the netDB is expected if the setup is Running, and is a fault if
// the setup is Stopped. With MayRun, its presence is inconclusive.
const (
	MayRun Life = iota
	Running
	Stopped
)

// A Pending is a check that is still in progress.
type Pending struct {
	Check, On string
	// Since is how long the check has run, and Limit is its timeout.
	Since, Limit time.Duration
}

func (c Config) withDefaults() Config {
	if c.Stored == nil {
		c.Stored = fetchStoredLeases
	}
	if c.Hosted == nil {
		c.Hosted = isHosted
	}
	if c.Space == nil {
		c.Space = space
	}
	if c.Addresses == nil {
		c.Addresses = addresses
	}
	if c.BBR == nil {
		c.BBR = longhaul.Check
	}
	if c.EdgeSources == nil {
		c.EdgeSources = routerenv.System{}.Addresses
	}
	if c.greetEdge == nil {
		c.greetEdge = (*edgeProbe).greet
	}
	if c.fetchThroughSAM == nil {
		c.fetchThroughSAM = samvisit.Fetch
	}
	if c.Hostnames == nil {
		c.Hostnames = hostnames
	}
	if c.Listening == nil {
		c.Listening = listening
	}
	if c.Dial == nil {
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	if c.Progress == nil {
		c.Progress = func([]Pending) {}
	}
	for i := range c.Routers {
		c.Routers[i].DontPublish = cmp.Or(c.Routers[i].DontPublish, frontend.Normal)
	}
	return c
}

// Run runs all checks that apply to cfg, concurrently.
func Run(ctx context.Context, cfg Config) Report {
	cfg.Routers = append([]Router(nil), cfg.Routers...)
	r := &run{cfg: cfg.withDefaults(), ctx: ctx, log: slog.New(slog.DiscardHandler)}
	r.files()
	r.access()
	r.edges()
	r.node()
	r.roles()
	r.routers()
	r.oneleaseRouters()
	r.cluster(r.visits())
	r.ports()
	r.services()
	return r.report()
}
