package upd

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/admin"
	"github.com/onelease/onelease/internal/app/daemon"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/strict"
	"github.com/onelease/onelease/internal/userfile"
)

// ErrConfig says that a Config cannot work; the message names the key or flag.
var ErrConfig = errors.New("up")

// Config has the settings of a site, as its file does. The tags describe the keys, and the
// reference in docs/ is made of them: see strict.Key.
type Config struct {
	Dir  string `toml:"dir" value:"directory" example:"/var/lib/onelease/site-1" shown:"yes" comment:"a directory of its own, which is made if it is not there: the balancer's state, and the keys if there are no others"`
	Keys string `toml:"keys" value:"file" example:"/var/lib/onelease/site.dat" comment:"the Destination's private key file, which only its owner may read; keys are made in dir without one"`
	// Replaces is the Dir of a Site that runs, with the same Destination on other routers.
	Replaces string `toml:"replaces" value:"directory" example:"/var/lib/onelease/site-0" comment:"directory of the process that serves the site so far, on other routers: this one takes the site over as soon as it has tunnels, and no visitor notices"`
	// These five are those of balancer.Policy.
	Tunnels    int  `toml:"tunnels" default:"3" comment:"inbound tunnels that each member builds, 1 to 16; with routers of Onelease, outbound tunnels of each"`
	Hops       int  `toml:"hops" default:"3" comment:"hops of each tunnel, 1 to 7, or -1 for none, which hides nothing"`
	Leases     int  `toml:"leases" example:"12" comment:"leases in the published LeaseSet, 1 to 16; by default all tunnels of stock routers, or five of Onelease routers"`
	SelectHops bool `toml:"select-hops" default:"false" comment:"on Onelease routers, the balancer selects the hops of each tunnel from its router's fast tier"`
	Gateways   int  `toml:"gateways" example:"8" comment:"with select-hops, restrict the inbound gateways to this many peers"`
	// Plugins is the directory of the catalog of plugins.
	Plugins    string           `toml:"plugins" value:"directory" example:"/var/lib/onelease/plugins" comment:"directory of registered plugins: that of onelease plugin by default"`
	DrainLimit backend.Duration `toml:"drain-limit" value:"duration" default:"5m" comment:"how long streams may go on when it is told to end"`
	Control    string           `toml:"control" value:"path" example:"/run/onelease/site-1.sock" comment:"path of the socket for status, drains and reloads: control.sock in dir by default"`
	// Address says where it can be watched, besides at Control.
	admin.Address
	onelease.Visitors
	Routers []Router `toml:"router" shown:"yes" comment:"a router, on this machine; there may be several of these tables"`
	// Services run side by side, and open ports of their own each.
	Services []daemon.Service `toml:"service" flag:"-" shown:"yes" comment:"a service to run, as --run, --plugin and --builtin have it: one of plugin, path and builtin is set; there may be several of these tables"`

	// OwnRouters are routers of Onelease, in place of Routers.
	OwnRouters []OwnRouter `toml:"own-router" flag:"-" comment:"a router of Onelease itself, in place of stock ones; there may be several of these tables"`

	// Embedded are routers inside the program, in place of Routers.
	Embedded []onelease.Router `toml:"-"`
	// Logger is slog.Default() if nil.
	Logger *slog.Logger `toml:"-"`
}

// A Router is a routers.Router that is tested unless it is said how it reads the option not
// to publish: a wrong guess would have each member publish its own LeaseSet over the merged one.
type Router struct {
	Name         string   `toml:"name" example:"a" shown:"yes" comment:"its name"`
	Address      string   `toml:"address" value:"host:port" example:"127.0.0.1:7654" shown:"yes" comment:"host:port of its I2CP, on this machine"`
	Roles        []string `toml:"roles" example:"member" comment:"its roles: member, publisher or both, or refuge; a member by default, and the only router is both"`
	DontPublish  string   `toml:"dont-publish" default:"auto" comment:"how it reads i2cp.dontPublishLeaseSet, if it is neither i2pd nor Java I2P, whose versions tell: normal, inverted or auto, which has it tested"`
	User         string   `toml:"user" example:"onelease" comment:"user for Java I2P with i2cp.auth"`
	PasswordFile string   `toml:"password-file" value:"file" example:"/etc/onelease/i2cp-password" comment:"file with its password, which only its owner may read"`
}

// Default is a Config with all defaults.
func Default() Config {
	return Config{Tunnels: 3, Hops: 3, DrainLimit: backend.Duration(5 * time.Minute)}
}

// Check returns the first mistake that can be found without the network, the keys and starting
// a plugin. It is ErrConfig.
func (c Config) Check() error {
	c, err := c.complete()
	if err == nil {
		err = daemon.CheckSettings(c.Services)
	}
	return err
}

// complete checks c and fills in defaults.
func (c Config) complete() (Config, error) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Control == "" && c.Dir != "" {
		c.Control = daemon.ControlPath(c.Dir)
	}
	err := cmp.Or(c.check(), c.checkRouters(), c.Visitors.Validate(len(c.OwnRouters) > 0), daemon.CompleteServices(c.Services, c.Plugins != ""), c.Address.Check(), strict.CheckAddresses(c))
	if err != nil {
		return c, userfile.Mark(err, ErrConfig)
	}
	return c, nil
}

func (c *Config) check() error {
	switch {
	case c.Dir == "":
		return strict.At(errors.New("--dir is not set: name a directory, such as site-1, which is made if it is not there: it keeps the site's keys"), "dir")
	case c.Tunnels < 1 || c.Tunnels > 16:
		return strict.At(fmt.Errorf("--tunnels %d: want 1 to 16", c.Tunnels), "tunnels")
	case c.Hops < -1 || c.Hops > 7 || c.Hops == 0:
		return strict.At(fmt.Errorf("--hops %d: want 1 to 7, or -1 for none", c.Hops), "hops")
	case c.Leases < 0 || c.Leases > 16:
		return strict.At(fmt.Errorf("--leases %d: want 1 to 16", c.Leases), "leases")
	case c.SelectHops && len(c.OwnRouters) == 0:
		return strict.At(errors.New("--select-hops needs Onelease routers: stock routers choose their own hops"), "select-hops")
	case c.Gateways < 0 || c.Gateways > 0 && !c.SelectHops:
		return strict.At(fmt.Errorf("--gateways %d: want a positive number, together with --select-hops", c.Gateways), "gateways")
	case c.DrainLimit <= 0:
		return strict.At(fmt.Errorf("--drain-limit %v: want more than 0s", c.DrainLimit), "drain-limit")
	case c.Replaces != "" && filepath.Clean(c.Replaces) == filepath.Clean(c.Dir):
		return strict.At(fmt.Errorf("--replaces %s: that is --dir as well: the new process needs a directory of its own", c.Replaces), "replaces")
	case len(c.Services) == 0:
		return strict.At(errors.New("nothing to serve: give --proxy URL, --site DIR, --run, --plugin or --builtin, or [[service]] in --config"), "service")
	}
	return nil
}

func (c *Config) checkRouters() error {
	if len(c.Embedded) > 0 {
		return nil
	}
	if len(c.OwnRouters) > 0 {
		return c.checkOwnRouters()
	}
	if len(c.Routers) == 0 {
		return strict.At(errors.New("no router to be on: give --router NAME=HOST:PORT, the I2CP port of an i2pd or Java I2P; or --router own, which runs a router of Onelease here and needs nothing installed, but is young: see docs/own-routers.md; in --config these are [[router]] and [[own-router]]"), "router")
	}
	all := c.Written()
	if err := cmp.Or(routers.Complete(all, false), routers.CheckNear(all)); err != nil {
		return err
	}
	names := map[string]bool{}
	for i, r := range all {
		c.Routers[i] = Router(r)
		switch {
		case names[r.Name]:
			return strict.At(fmt.Errorf("two routers are called %q: give one of them another name", r.Name), "router", i, "name")
		case r.Has(routers.Refuge) && len(r.Roles) > 1:
			return strict.At(fmt.Errorf("router %q: a refuge has another key than members and publishers; use a router of its own", r.Name), "router", i, "roles")
		}
		names[r.Name] = true
	}
	return routers.CheckRoles(routers.Count(all), "the site")
}

// warnings are about setups that work, and less well than they could.
func (c *Config) warnings() (all []string) {
	if len(c.OwnRouters) > 0 {
		return c.ownWarnings()
	}
	members, refuge, apart := 0, false, false
	for _, r := range c.Written() {
		member, publisher := r.Has(routers.Member), r.Has(routers.Publisher)
		if member {
			members++
		}
		if member && publisher {
			all = append(all, fmt.Sprintf("router %s is member and publisher: it loses visitors to other members now and then; have a small router more publish", r.Name))
		}
		refuge, apart = refuge || r.Has(routers.Refuge), apart || publisher && !member
	}
	if len(c.Routers) > 0 && members < 2 {
		all = append(all, "one router is a member: when it is lost the site is away; add another")
	}
	if refuge && !apart {
		all = append(all, "a refuge does nothing without a publisher that is no member: add one")
	}
	return all
}

// Written are the routers as they are written, with the default of DontPublish.
func (c *Config) Written() (all []routers.Router) {
	for _, r := range c.Routers {
		r.DontPublish = cmp.Or(r.DontPublish, string(frontend.Auto))
		all = append(all, routers.Router(r))
	}
	return all
}

// routers are those to be on.
func (c *Config) routers() ([]onelease.Router, error) {
	if len(c.OwnRouters) > 0 {
		return c.ownRouters()
	}
	all := c.Embedded
	for _, r := range c.Written() {
		router, err := r.Open()
		if err != nil {
			return nil, err
		}
		all = append(all, router)
	}
	return all, nil
}
