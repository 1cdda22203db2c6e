package main

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/operator/demo/simnetprocess"
)

// maxLatency is twice the latency of a slow path on the public network.
const maxLatency = 3 * time.Second

// pluginProxy is the default --http-proxy with --plugin. Browsers that are set up for I2P use it.
const pluginProxy = "127.0.0.1:4444"

type simnetFlags struct {
	simnetprocess.Config
	plugin, settings, dir string
	env                   []string
	noTLS                 bool
	confinement           confinementFlags
}

func simnetCommand() *cobra.Command {
	var f simnetFlags
	cmd := &cobra.Command{
		Use:   "simnet --plugin PATH | --edge DIR | --network FILE | --i2cp HOST:PORT",
		Short: "Run a private I2P network, to try Onelease safely",
		Long: `Simnet runs a private I2P network until SIGINT, SIGTERM or SIGHUP. It listens on loopback only,
needs no root, and keeps nothing. Your sites and clusters run on it as they would be deployed.

With --plugin PATH it serves that plugin, prints its URL and a proxy for your browser, and
reloads it whenever PATH or its --settings change. A version that "onelease up" would refuse
is refused here too, and the old one keeps serving. The plugin's data survives reloads, and
with --dir also the end of simnet. The proxy is at 127.0.0.1:4444 unless you give another.
The plugin is confined as in "onelease up": it has no network without --allow-network, and
inherits only the variables that --env names. Without Landlock it runs unconfined here.

With --edge DIR it runs 14 Onelease routers, and prepares DIR for an i2pd that joins them.
Start that with "i2pd --datadir DIR", and use it as an edge with --router NAME=DIR.

With --network FILE it runs the same Onelease routers, and creates FILE while it runs. Your
Onelease routers join them with --network FILE.

With --i2cp it simulates a stock router, i2pd 2.45.1, on each such address. A Destination's
first tunnels are built within a second, unless you give --slow. From another terminal,
"onelease simnet kill", "hang" and "start" control these routers. The network has small
sites at zzz.i2p, i2p-projekt.i2p and idk.i2p.

--http-proxy is a visitor's proxy into the network, for a browser or curl -x. It also accepts
CONNECT, for other protocols such as SSH and gRPC.
With --public-profile, each proxy is a visitor as on the public network: its round trip is
usually 1 to 5 s and changes every ten minutes, its speed is 5 to 50 kB/s, and it has
losses and pauses. Use that to try your application's timeouts.
--latency instead delays every packet from a visitor to a site by about the same time.`,
		Example: `  onelease simnet --plugin ./app
  onelease simnet --edge edge-a --edge edge-b --http-proxy 127.0.0.1:4444
  onelease simnet --network network.toml --http-proxy 127.0.0.1:4444 --public-profile
  onelease simnet --i2cp 127.0.0.1:7654 --i2cp 127.0.0.1:7664 --i2cp 127.0.0.1:7674 --http-proxy 127.0.0.1:4444
  curl -x http://127.0.0.1:4444 http://....b32.i2p/
  onelease simnet kill 127.0.0.1:7654`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.check(cmd); err != nil {
				return err
			}
			stop := cancelOnHangup(cmd)
			defer stop()
			return asUsageError(cmd, f.Run(cmd.Context(), cmd.OutOrStdout()), operatorErrors...)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.plugin, "plugin", "", "`path` of a plugin to serve, and to reload when it changes")
	flags.StringVar(&f.settings, "settings", "", "TOML `file` with the plugin's settings")
	flags.StringVar(&f.dir, "dir", "", "`directory` that keeps the plugin's data and address; by default a temporary one")
	flags.StringArrayVar(&f.env, "env", nil, "`name` of an environment variable to pass on to the plugin; repeatable")
	flags.BoolVar(&f.noTLS, "no-tls", false, "the plugin does not implement TLS on its control socket")
	f.confinement.add(cmd)
	flags.StringArrayVar(&f.I2CP, "i2cp", nil, "`host:port` of a router's I2CP; repeatable, one router each")
	flags.StringArrayVar(&f.Proxy, "http-proxy", nil, "`host:port` of a proxy into the network; repeatable, one client each")
	flags.StringArrayVar(&f.Edges, "edge", nil, "new `directory` to prepare for an i2pd that joins the network; repeatable")
	flags.StringVar(&f.Network, "network", "", "run Onelease routers, and create this `file` for those that join")
	flags.DurationVar(&f.Latency, "latency", 0, "one-way `delay` from a visitor to a site; by default 50ms with --i2cp or --plugin, and otherwise none")
	flags.BoolVar(&f.PublicProfile, "public-profile", false, "make each proxy's visitor as distant, slow and lossy as one on the public network")
	flags.BoolVar(&f.Slow, "slow", false, "build first tunnels as slowly as real routers")
	flags.Uint64Var(&f.Seed, "seed", 1, "random seed of the simulated routers")
	for _, f := range networkCommands {
		cmd.AddCommand(newNetworkCommand(f))
	}
	return cmd
}

func (f *simnetFlags) check(cmd *cobra.Command) error {
	for _, flag := range []string{"i2cp", "slow", "seed"} {
		if err := atMostOne(cmd, "network", flag); err != nil {
			return err
		}
		if err := atMostOne(cmd, "edge", flag); err != nil {
			return err
		}
	}
	if err := f.setPlugin(cmd); err != nil {
		return err
	}
	for _, dir := range f.Edges {
		if err := simnetprocess.CheckEdgeDir(dir); err != nil {
			return wrongUse(cmd, err)
		}
	}
	if len(f.I2CP)+len(f.Edges) == 0 && f.Network == "" && f.Plugin == nil {
		return wrongUse(cmd, errors.New("--i2cp is not set: give host:port for each simulated stock router, --edge DIR for each i2pd edge, --network FILE for Onelease routers, or --plugin PATH"))
	}
	if err := atMostOne(cmd, "public-profile", "latency"); err != nil {
		return err
	}
	if f.PublicProfile && len(f.Proxy) == 0 {
		return wrongUse(cmd, errors.New("--public-profile applies to the visitors of --http-proxy: give one"))
	}
	if f.Latency < 0 || f.Latency > maxLatency {
		return wrongUse(cmd, fmt.Errorf("--latency %v: want 0s to %v", f.Latency, maxLatency))
	}
	for _, addr := range slices.Concat(f.Proxy, f.I2CP) {
		if !dialer.Loopback(addr) {
			return wrongUse(cmd, fmt.Errorf("%s is not on the loopback: this network is for this machine only; use 127.0.0.1:PORT", addr))
		}
	}
	return nil
}

// setPlugin applies --plugin, and the flags that belong to it.
func (f *simnetFlags) setPlugin(cmd *cobra.Command) error {
	if f.plugin == "" {
		for _, flag := range []string{"settings", "dir", "env", "no-tls", "allow-network", "unconfined"} {
			if cmd.Flags().Changed(flag) {
				return wrongUse(cmd, fmt.Errorf("--%s requires --plugin", flag))
			}
		}
		return nil
	}
	for _, flag := range []string{"i2cp", "edge", "network"} {
		if err := atMostOne(cmd, "plugin", flag); err != nil {
			return err
		}
	}

	service := f.confinement.program(f.plugin)
	service.SettingsFile = f.settings
	service.NoTLS = f.noTLS
	service.Env = map[string]any{}
	for _, variable := range f.env {
		name, _, hasValue := strings.Cut(variable, "=")
		value, isSet := os.LookupEnv(name)
		if hasValue || !isSet { // other users can read a command line
			return wrongUse(cmd, fmt.Errorf("--env takes the name of a variable that is set: run %s=VALUE onelease simnet --env %[1]s", name))
		}
		service.Env[name] = value
	}
	f.Plugin = &simnetprocess.Plugin{
		Service: service,
		Dir:     f.dir,
		Logger:  slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)),
	}
	if len(f.Proxy) == 0 {
		f.Proxy = []string{pluginProxy}
	}
	return nil
}

// A networkCommand is a command for one router of a running network.
type networkCommand struct {
	name, short, long string
	done              string // success message, with a %s for the router's address
}

var networkCommands = []networkCommand{
	{
		"kill", "Kill a simulated stock router",
		`Kill stops a router of a running "onelease simnet" as kill -9 does. Name it by its --i2cp
address. "onelease simnet start" restarts it.`,
		"Killed router %s.",
	},
	{
		"hang", "Freeze a simulated stock router",
		`Hang freezes a router of a running "onelease simnet": its connections stay open, but it
sends nothing. Name it by its --i2cp address. "onelease simnet start" resumes it.`,
		"Froze router %s.",
	},
	{
		"start", "Restart a killed or frozen simulated router",
		`Start restarts a killed or frozen router of "onelease simnet" with the same identity. Name
it by its --i2cp address. It builds tunnels as slowly as a real one.`,
		"Started router %s.",
	},
}

func newNetworkCommand(f networkCommand) *cobra.Command {
	return &cobra.Command{
		Use:     f.name + " HOST:PORT",
		Short:   f.short,
		Long:    f.long,
		Example: "  onelease simnet " + f.name + " 127.0.0.1:7654",
		Args:    oneArg("router's address"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !dialer.Loopback(args[0]) {
				return wrongUse(cmd, fmt.Errorf("%q is not a simulated router: give its --i2cp, such as 127.0.0.1:7654", args[0]))
			}
			if err := simnetprocess.SendCommand(cmd.Context(), args[0], f.name); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), f.done+"\n", args[0])
			return err
		},
	}
}
