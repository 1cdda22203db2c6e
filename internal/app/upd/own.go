package upd

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/admin"
	"github.com/onelease/onelease/internal/app/daemon"
	"github.com/onelease/onelease/internal/app/routerd"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/strict"
)

// An OwnRouter is a router of Onelease: a process of "onelease router", by its access file, or
// without one a router within this process.
type OwnRouter struct {
	Name      string   `toml:"name" example:"a" shown:"yes" comment:"its name"`
	Access    string   `toml:"access" value:"file" example:"/var/lib/onelease/router/router.access" comment:"file that onelease router has written, here or on another machine; without one the router runs within this process"`
	Addresses []string `toml:"address" value:"ip:port" example:"203.0.113.7:23456" comment:"of a router within this process: ip:port at which other routers connect to it, which is published"`
	Bandwidth int      `toml:"bandwidth" value:"KiB/s" default:"256" comment:"of a router within this process: limit in KiB/s for each direction"`
	Network   string   `toml:"network" value:"file" example:"/etc/onelease/network.toml" comment:"of a router within this process: file that describes a private network, for tests" empty:"the router joins the PUBLIC I2P network"`
}

// ParseOwnRouter is routers.ParseOwn.
func ParseOwnRouter(text string) (OwnRouter, bool) {
	r, ok := routers.ParseOwn(text)
	return OwnRouter{Name: r.Name, Access: r.Access}, ok
}

func (c *Config) checkOwnRouters() error {
	if len(c.Routers) > 0 {
		return strict.At(errors.New("stock routers and routers of Onelease: a LeaseSet lists one kind only; choose one"), "own-router")
	}
	if c.Hops < 1 {
		return strict.At(fmt.Errorf("--hops %d: routers of Onelease build tunnels of 1 to 7", c.Hops), "hops")
	}
	names := map[string]bool{}
	for i, r := range c.OwnRouters {
		switch {
		case !frontend.ValidName(r.Name):
			return strict.At(fmt.Errorf(`router %q: want a name of 1 to 64 of a-z, 0-9, ".", "_" and "-"`, r.Name), "own-router", i, "name")
		case names[r.Name]:
			return strict.At(fmt.Errorf("two routers are called %q: give one of them another name", r.Name), "own-router", i, "name")
		case r.Access != "" && (len(r.Addresses) > 0 || r.Bandwidth != 0 || r.Network != ""):
			return strict.At(fmt.Errorf("router %q: access, and settings of a router within this process: onelease router has settings of its own", r.Name), "own-router", i, "access")
		case r.Bandwidth < 0:
			return strict.At(fmt.Errorf("router %q: bandwidth %d: want KiB a second", r.Name, r.Bandwidth), "own-router", i, "bandwidth")
		}
		if _, err := r.addresses(); err != nil {
			return strict.At(err, "own-router", i, "address")
		}
		names[r.Name] = true
	}
	return nil
}

func (r *OwnRouter) addresses() (all []netip.AddrPort, err error) {
	for _, text := range r.Addresses {
		a, err := netip.ParseAddrPort(text)
		if err != nil || a.Port() == 0 {
			return nil, fmt.Errorf("router %q: address %q: want an IP address and a port, such as 203.0.113.7:23456", r.Name, text)
		}
		if router.CheckAddress(a, r.Network != "") != nil {
			return nil, fmt.Errorf("router %q: address %v cannot be published: give a public IP address of this machine, or none; behind a NAT use onelease router with --listen", r.Name, a)
		}
		all = append(all, a)
	}
	return all, nil
}

// ownRouters returns the OwnRouters for onelease.Config.
func (c *Config) ownRouters() (all []onelease.Router, err error) {
	for _, r := range c.OwnRouters {
		made := onelease.Router{Name: r.Name, Own: &onelease.OwnRouter{}}
		if r.Access != "" {
			if made, err = (&routers.Own{Name: r.Name, Access: r.Access}).Open(); err != nil {
				return nil, err
			}
		} else if made.Own.Config, err = r.config(); err != nil {
			return nil, fmt.Errorf("%w: router %s: %w", ErrConfig, r.Name, err)
		}
		made.Own.Length, made.Own.Tunnels = c.Hops, c.Tunnels
		all = append(all, made)
	}
	return all, nil
}

func (r *OwnRouter) config() (c router.Config, err error) {
	c.Bandwidth = r.Bandwidth << 10
	c.Addresses, err = r.addresses()
	if err == nil && r.Network != "" {
		c.Network, err = routerd.ReadNetwork(r.Network)
	}
	return c, err
}

// ownWarnings are about setups that work, and less well than they could.
func (c *Config) ownWarnings() (all []string) {
	inside := slices.ContainsFunc(c.OwnRouters, func(r OwnRouter) bool { return r.Access == "" })
	if inside {
		all = append(all, "the router is within this process, and its tunnels end with it: \"onelease router\" runs one that outlives restarts")
	}
	if len(c.OwnRouters) == 1 {
		all = append(all, "there is one router: when it is lost the site is away; have another on another machine")
	}
	return all
}

// addOwnRouters describes routers of Onelease as frontends and a balancer would, so that status,
// metrics and page are the same as above stock routers. Each router serves and publishes.
func (l *state) addOwnRouters(s *onelease.OwnStatus, destination string) {
	l.own = s
	daemon.AddDisconnected(&l.stats, s)
	set := s.LeaseSet
	l.leader = &controlpb.Status{Leader: true, Destination: destination}
	if !set.Published.IsZero() {
		l.leader.Merged = &controlpb.LeaseSetStatus{
			Seq: 1, Published: set.Published.Unix(), Expires: set.Expires.Unix(), Leases: uint32(set.Leases), Routers: uint32(set.Routers),
		}
	}
	if !set.Found.IsZero() {
		at := set.Found.UnixMilli()
		l.leader.NetDb = &controlpb.NetDB{AtMs: at, FoundMs: at, Found: true, By: "a router"}
		if set.Err != nil {
			l.leader.NetDb.Error = set.Err.Error()
		}
	}
	for _, r := range s.Routers {
		f := frontend.Status{
			Name: r.Name, Member: true, Publisher: true, Destination: destination, RouterUp: r.Up, Serving: r.Serving,
			Draining: r.Draining, Balancer: "local", Pool: r.Leases, PacketsIn: r.Traffic.MessagesIn, PacketsOut: r.Traffic.MessagesOut,
		}
		if r.Err != nil {
			f.RouterError = r.Err.Error()
		}
		seen := &controlpb.FrontendStatus{Name: r.Name, Member: true, Publisher: true, Attached: true, Up: r.Up, Draining: r.Draining, Error: f.RouterError}
		if f.Serving && l.leader.Merged != nil {
			f.Seq, f.Expires = 1, set.Expires
			if !set.Found.IsZero() {
				seen.InstalledSeq = 1
			}
		}
		for _, lease := range r.Leases {
			seen.Leases = append(seen.Leases, &controlpb.Lease{Gateway: lease.Gateway[:], TunnelId: lease.Tunnel, EndMs: lease.End.UnixMilli()})
		}
		if !r.Draining {
			seen.Listed = uint32(min(len(r.Leases), set.Leases))
		}
		l.leader.Frontends = append(l.leader.Frontends, seen)
		l.frontends = append(l.frontends, f)
	}
	l.leader.Publication = publicationOf(l.leader.Frontends, set.Published, set.Found)
}

// watchOwn adds the checks and metrics that a site has only on Onelease routers. The checks of an
// embedded router are advisory, since another router may serve the site.
func watchOwn(shown *admin.Snapshot, own *onelease.OwnStatus) {
	daemon.CheckReachable(shown, own)
	daemon.MeasureOwn(shown, own)
	for _, r := range own.Routers {
		if r.Embedded == nil {
			continue
		}
		health := routerd.Health(r.Embedded.Status())
		shown.Join(health, r.Name)
		for _, c := range health.Checks {
			shown.Advise(c.Name+" "+r.Name, c.OK, c.Text, c.Text)
		}
	}
}

// publicationOf has the LeaseSet given to all routers that are up: any of them publishes it.
func publicationOf(routers []*controlpb.FrontendStatus, published, found time.Time) *controlpb.Publication {
	if published.IsZero() {
		return nil
	}
	p := &controlpb.Publication{AtMs: published.UnixMilli()}
	for _, r := range routers {
		if r.GetUp() {
			p.Publishers = append(p.Publishers, r.GetName())
		}
	}
	p.TakenBy = p.Publishers // the check "reachable" reports whether the netDB has it
	if !found.IsZero() {
		p.TakenMs = found.UnixMilli()
	}
	return p
}
