package machine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
)

// Options describe a machine's place in its cluster. Only Address is required.
type Options struct {
	// Address is the host:port at which the other machines reach this one, with mutual TLS.
	Address string
	// Listen is the host:port to listen on, if that differs from Address.
	Listen string
	// Token admits the machine to a cluster at its first start, and may stay set afterwards. If it is
	// empty at the first start, the machine creates a new cluster, with an address of its own.
	Token string
	// Name names the machine in commands and in OneAtATime: 1 to 24 of a-z, 0-9, "_" and "-". The
	// default is random. It cannot change after the first start.
	Name string
	// Site names the site in a cluster that serves several, like a [[site]] of "onelease up". A site
	// that the cluster lacks is added to it. The default is "main", the site without such a table.
	Site string

	// OneAtATime lets only one machine serve, even in a partition. It names the machines that may be
	// chosen, the preferred one first; give all machines the same list. backend.DutyOf reports the
	// choice. It needs Onelease routers, such as those behind edges.
	OneAtATime []string
	// FailoverDelay is how long the chosen machine's Service may be unhealthy before another is chosen: a
	// minute if 0, and at least 20 s. A restart may take as long, and a minute in any case.
	FailoverDelay time.Duration
	// Weight is this machine's share of new visitors, 1 to 65535; 0 means 1.
	Weight int
	// Standby gives this machine new visitors only while no other machine is healthy.
	Standby bool
	// ServeWithoutMajority lets this machine keep the site up alone, if it owns the site when the cluster
	// loses its majority. Give it to all machines. It needs Onelease routers, and is refused with OneAtATime
	// and for a private site.
	ServeWithoutMajority bool
	// UnmanagedData means that the files in backend.StateDirectory are a cache, or that the Service
	// replicates them. All machines then serve, each with its own files, and no backup has those. Without
	// it, only the machine with the files serves, and the others do not start the Service. A site that has
	// data stays on its machine until all machines have this option.
	UnmanagedData bool

	// PassphraseFile is a file, with mode 0600, whose passphrase encrypts the keys that the machine stores.
	PassphraseFile string
	// Admin, if set, serves the status page, checks and metrics of docs/metrics.md. It is a host:port
	// on the loopback, or "unix:" and a path.
	Admin string
}

// translate validates the arguments of Start as far as package upprocess does not, and converts them.
func translate(config onelease.Config, o Options) (upprocess.Linked, error) {
	if err := check(&config, &o); err != nil {
		return upprocess.Linked{}, err
	}

	spec, err := assembly.SpecOf(&config)
	if err == nil && spec.OwnRouters() && shortensTunnels(&config) {
		err = configError("Policy.Hops is %d: confirm fewer than %d hops with AllowShorterTunnels", config.Policy.Hops, defaultHops)
	}

	return upprocess.Linked{
		Spec:          spec,
		Routers:       config.Routers,
		Site:          o.Site,
		Token:         o.Token,
		UnmanagedData: o.UnmanagedData,
		Address:       admin.Address{Admin: o.Admin},
		ClusterSettings: upprocess.ClusterSettings{
			Cluster:        o.Address,
			Listen:         o.Listen,
			Name:           o.Name,
			PassphraseFile: o.PassphraseFile,
		},
		ServingSettings: upprocess.ServingSettings{
			OneAtATime:    slices.Clone(o.OneAtATime),
			FailoverDelay: backend.Duration(o.FailoverDelay),
			Weight:        o.Weight,
			Standby:       o.Standby,

			ServeWithoutMajority: o.ServeWithoutMajority,
		},
	}, err
}

const defaultHops = 3

func shortensTunnels(c *onelease.Config) bool {
	return c.Policy.Hops > 0 && c.Policy.Hops < defaultHops && !c.AllowShorterTunnels
}

// check refuses the settings that a machine cannot honor.
func check(c *onelease.Config, o *Options) error {
	p := c.Policy
	tunnelPolicy := balancer.Policy{
		Tunnels:    p.Tunnels,
		Hops:       p.Hops,
		Leases:     p.Leases,
		SelectHops: p.SelectHops,
		Gateways:   p.Gateways,
	}

	localAdmin := o.Admin == "" || strings.HasPrefix(o.Admin, admin.Unix) || dialer.Loopback(o.Admin)
	switch {
	case o.Address == "":
		return configError("Options.Address is not set: give the host:port at which other machines reach this one")
	case !localAdmin:
		return configError("Options.Admin %q: want a host:port on the loopback, or unix:PATH", o.Admin)
	case c.Dir == "":
		return configError("Dir is not set: name a persistent directory for the machine's state and keys")
	case len(c.Routers) == 0 && !c.OwnRouter:
		return configError("Routers is empty: name this machine's i2pd as a Router's Edge")
	case slices.ContainsFunc(c.Routers, func(r onelease.Router) bool { return r.Dir != "" }):
		return configError("Router.Dir does not apply to a machine, which keeps the directories of its routers in Dir")
	case c.Cluster != nil || len(c.Frontends) > 0:
		return configError("Cluster and Frontends do not apply to a machine, which runs its own balancer and frontends: see Options")
	case c.Replaces != nil:
		return configError("Replaces does not apply to a machine: move the site with onelease.Start, and then start a machine in its Dir")
	case c.Tunnels != nil:
		return configError("Tunnels does not apply to a machine: set Policy.Hops, Policy.Tunnels and Policy.Leases")
	case p != tunnelPolicy:
		return configError("a machine's Policy may set only Hops, Tunnels, Leases, SelectHops and Gateways: see \"onelease cluster policy set\"")
	case c.Patience < 0:
		return configError("Patience is %v: want a positive duration, or 0 for the default", c.Patience)
	}
	return nil
}

func configError(format string, args ...any) error {
	return fmt.Errorf("%w: %w", onelease.ErrConfig, fmt.Errorf(format, args...))
}

// fieldNames replaces the flags of "onelease up", which the shared code names in its errors.
var fieldNames = strings.NewReplacer(
	"--cluster", "Options.Address", "--listen", "Options.Listen", "--join", "Options.Token", "--name", "Options.Name",
	"--failover-delay", "Options.FailoverDelay", "--serve-without-majority", "Options.ServeWithoutMajority",
	"--site", "Options.Site", "--one-at-a-time", "Options.OneAtATime", "--weight", "Options.Weight", "--standby", "Options.Standby",
	"--passphrase-file", "Options.PassphraseFile", "--admin", "Options.Admin",
	"--dir", "Dir", "--control", "Dir", "--keys or keys", "Keys", "--keys", "Keys",
	"--hops", "Policy.Hops", "--tunnels", "Policy.Tunnels", "--leases", "Policy.Leases",
	"--select-hops", "Policy.SelectHops", "--gateways", "Policy.Gateways",
)

// A fieldError is an error of the shared code, in the terms of a Go program.
type fieldError struct{ error }

func (e fieldError) Error() string { return fieldNames.Replace(e.error.Error()) }
func (e fieldError) Unwrap() error { return e.error }

// startError converts an error of upprocess.StartLinked.
func startError(err error) error {
	for _, mistake := range []error{upprocess.ErrConfig, backendprocess.ErrConfig, admin.ErrConfig, userfile.ErrMistake} {
		if errors.Is(err, mistake) {
			return configError("%w", fieldError{err})
		}
	}
	return fieldError{err}
}

// stopError converts the result of upprocess.Process.RunLinked.
func stopError(err error) error {
	if errors.Is(err, serviceset.ErrCut) {
		return userfile.Mark(err, onelease.ErrPatience)
	}
	return err
}
