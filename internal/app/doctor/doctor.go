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
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/watch"
)

// Config describes the setup to check. The zero value has nothing to check.
type Config struct {
	// Dir is a node's directory, Site that of onelease up.
	Dir, Site string
	// Balancers are those to ask in place of those that Dir names, host:port.
	Balancers []string
	// Keys are key files of Destinations, and Destinations the hashes of others to look for.
	Keys         []string
	Destinations []i2p.Hash
	// Secrets are other files that only their owner may read.
	Secrets []string
	// Certificates are files of PEM that a server presents.
	Certificates []string
	// Routers are the routers of the setup. Others says that there are more, so that missing roles
	// are no fault.
	Routers []Router
	Others  bool
	// Access has the access files of Onelease routers.
	Access []string
	// Services are the services to examine.
	Services []Service
	// Listeners are ports that the setup opens.
	Listeners []Listener
	// Cluster asks the leader of Dir's cluster, or the Site, for its status; nil if there
	// is none.
	Cluster func(ctx context.Context) (watch.ClusterStatus, error)
	// RouterDir is the directory of onelease router. Status asks that process, or else the Site, for
	// its checks; nil if there is neither.
	RouterDir string
	Status    func(ctx context.Context) ([]admin.Check, error)
	// Consoles are webconsoles of i2pd on this machine, host:port, which show what their
	// router hosts by itself, and the leases that it holds as a floodfill.
	Consoles []string
	// Life says whether the setup runs.
	Life Life
	// Quick leaves out the checks that take up to two minutes: tunnels and the option to publish.
	Quick bool
	// Progress, if set, gets the checks under way every few seconds.
	Progress func([]Pending)

	// Stored and Hosted replace the requests to a webconsole, and Space, Addresses and Dial the
	// machine's own; nil for the real ones.
	Stored    func(ctx context.Context, console string, hash i2p.Hash) ([]Tunnel, error)
	Hosted    func(ctx context.Context, console string, hash i2p.Hash) (bool, error)
	Space     func(path string) (Space, error)
	Addresses func() ([]string, error)
	Dial      func(ctx context.Context, addr string) (net.Conn, error)
	// Hostnames and Listening replace the machine's names and its table of sockets, if set.
	Hostnames func() []string
	Listening func(network string, port uint16) ([]netip.Addr, error)
}

// A Router is a router of the setup, by its I2CP port.
type Router struct {
	Name, Addr string
	// Member, Publisher and Refuge are its roles.
	Member, Publisher, Refuge bool
	// Own says that it is a router of Onelease, which loses nothing by being both.
	Own bool
	// DontPublish is the configured way in which the router reads i2cp.dontPublishLeaseSet; Normal
	// if empty.
	DontPublish frontend.Quirk
	// User and Password are for Java I2P with i2cp.auth.
	User, Password string
}

// A Listener is a port that is opened.
type Listener struct {
	// Addr is host:port.
	Addr string
	// TLS says that nothing else is spoken there.
	TLS bool
}

// A Life says whether the setup runs while it is checked.
type Life int

// A LeaseSet in the netDB is right for a setup that is Running, and a fault for one that is
// Stopped. With MayRun it proves nothing.
const (
	MayRun Life = iota
	Running
	Stopped
)

// A Pending is a check that takes its time.
type Pending struct {
	Check, On string
	// Since is for how long it has run, of at most Limit.
	Since, Limit time.Duration
}

func (c Config) withDefaults() Config {
	if c.Stored == nil {
		c.Stored = stored
	}
	if c.Hosted == nil {
		c.Hosted = hosted
	}
	if c.Space == nil {
		c.Space = space
	}
	if c.Addresses == nil {
		c.Addresses = addresses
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

// Run does all checks that apply to the Config, side by side.
func Run(ctx context.Context, cfg Config) Report {
	cfg.Routers = append([]Router(nil), cfg.Routers...)
	r := &run{cfg: cfg.withDefaults(), ctx: ctx, log: slog.New(slog.DiscardHandler)}
	r.files()
	r.access()
	r.node()
	r.roles()
	r.routers()
	r.ownRouters()
	r.cluster()
	r.ports()
	r.services()
	return r.report()
}
