package main

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/operator/demo"
	"github.com/onelease/onelease/operator/demo/tour"
)

const demoLong = `Demo shows all of Onelease in under a minute. It starts a private I2P network and three machines,
each a process of "onelease up --cluster" with a plugin. It checks their LeaseSet, visits the
site, releases a second version of the plugin, and kills the leader while it serves a download.
Packets and encryption are real, and stay on loopback. It needs no Go, i2pd or root.

With --keep the cluster then keeps running until Ctrl-C, and the demo prints commands to try.
Its files are removed at the end, including the data of any plugin that you have deployed.

Another mode: stock routers

With any other flag but --json the demo simulates routers over I2CP (i2pd 2.45.1) instead: four
serving routers with three tunnels each, and a publisher. Building their tunnels takes about
half a minute. Visitors then send requests and download, while a router and a frontend are
killed. A request that a kill interrupts, or that is sent before its visitor is served again,
counts as cut; any other unanswered request counts as lost. A stream that does not continue
on another router counts as broken.

  --age                       Stock routers cannot move a session that is under two minutes
                              old, so the demo ages the sessions before the first kill. With
                              0s, stranded visitors wait those two minutes.
  --kill drain                Drains a router, and stops it once it has no visitors, after
                              about two minutes. Nothing is cut.
  --unpublished               Visitors publish no LeaseSets, like i2pd's client tunnels. A
                              kill then makes them unreachable, but a drain does not.
  --balancers 3 --kill leader Another balancer takes over, and no visitor notices.
  --backends 2 --kill backend The busiest backend's streams fail; new ones go to the other.
  --plugin PATH --kill plugin Visitors fetch "/" from the plugin. A kill cuts the requests in
                              progress; new ones wait for the next process. Pages may be slow
                              or endless. A request fails if it is reset or truncated, or
                              makes no progress for a minute.
  --policy merged             Visitors know only the published LeaseSet, and stray to
                              routers that cannot decrypt their requests.
  --sam HOST:PORT             Runs a SAM bridge with some small sites instead, until SIGINT or
                              SIGTERM. --kill-every kills and restarts a router periodically.
  --admin HOST:PORT           Serves the status page, as "onelease up" does.

Exit codes: 0 nothing was lost or broken; 1 something was, or the demo failed; 2 invalid usage.`

const demoExample = `  onelease demo
  onelease demo --keep

  # stock routers
  onelease demo --for 30s
  onelease demo --kill router --kill router --for 60s
  onelease demo --admin 127.0.0.1:7680 --for 5m
  onelease demo --balancers 3 --kill leader
  onelease demo --kill drain --for 4m
  onelease demo --kill drain --unpublished
  onelease demo --kill router --age 0s
  onelease demo --json --for 20s --kill none
  onelease demo --policy merged --kill none
  onelease demo --backends 2 --kill backend
  onelease demo --plugin ./site --settings site.toml --kill plugin
  onelease demo --sam 127.0.0.1:7656
  onelease demo --sam 127.0.0.1:7656 --kill-every 1m`

var demoFlagGroups = []flagGroup{
	{"Flags", "keep json help"},
	{"Flags for stock routers", ""},
}

func demoCommand() *cobra.Command {
	var keep bool
	cfg := demo.Config{}
	sam := demoSAM{}
	var confinement confinementFlags
	adminAddr := admin.Address{}
	cmd := &cobra.Command{
		Use:     "demo",
		Short:   "Show a cluster, a release and a failover on a private network",
		Long:    demoLong,
		Example: demoExample,
		Args:    noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			stop := cancelOnHangup(cmd)
			defer stop()
			stockFlag := stockRouterFlag(cmd)
			if stockFlag == "" {
				return tour.Run(cmd.Context(), tour.Config{
					Keep:     keep,
					JSON:     cfg.JSON,
					Out:      demoOutput(cmd, cfg.JSON),
					Progress: cmd.ErrOrStderr(),
				})
			}
			if keep {
				return wrongUse(cmd, fmt.Errorf("--%s belongs to the demo of stock routers: give --keep alone, which prints how to use its cluster", stockFlag))
			}
			if cmd.Flags().Changed("sam") {
				return sam.run(cmd, cfg, adminAddr.Admin)
			}
			if err := sam.checkUnused(cmd); err != nil {
				return err
			}
			if err := cfg.Check(); err != nil {
				return wrongUse(cmd, err)
			}
			if err := confinement.check(cfg.Plugin != ""); err != nil {
				return wrongUse(cmd, err)
			}
			cfg.AllowNetwork = confinement.allowNetwork
			cfg.Unconfined = confinement.unconfined
			var err error
			cfg.Admin, err = openAdmin(cmd, adminAddr, slog.New(slog.DiscardHandler))
			if err != nil {
				return err
			}
			cfg.Out = demoOutput(cmd, cfg.JSON)
			cfg.Progress = unescaped(cmd.ErrOrStderr())
			return demo.Run(cmd.Context(), cfg)
		},
	}
	cmd.Flags().BoolVar(&keep, "keep", false, "keep the cluster running until Ctrl-C, and print commands to try")
	addDemoFlags(cmd, &cfg)
	confinement.add(cmd)
	cmd.Flags().StringVar(&adminAddr.Admin, "admin", "", "`host:port` on loopback, or unix:PATH, for the status page")
	sam.add(cmd)
	groupFlags(cmd, demoFlagGroups)
	return cmd
}

// stockRouterFlag returns the name of a flag that is set and applies only to stock routers, or "".
func stockRouterFlag(cmd *cobra.Command) (name string) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if f.Name != "json" && f.Name != "keep" {
			name = f.Name
		}
	})
	return name
}

func addDemoFlags(cmd *cobra.Command, cfg *demo.Config) {
	flags := cmd.Flags()
	flags.IntVar(&cfg.Routers, "routers", 4, "number of serving routers")
	flags.IntVar(&cfg.Balancers, "balancers", 1, "number of balancers")
	flags.IntVar(&cfg.Backends, "backends", 1, "number of backends")
	flags.StringVar(&cfg.Plugin, "plugin", "", "`path` of a plugin to serve instead of the demo's service")
	flags.StringVar(&cfg.Settings, "settings", "", "TOML `file` with the plugin's settings")
	flags.IntVar(&cfg.PluginPort, "plugin-port", 0, "the plugin's I2P port (default 80)")
	flags.IntVar(&cfg.Tunnels, "tunnels", 3, "inbound tunnels per router")
	flags.DurationVar(&cfg.For, "for", 30*time.Second, "how long visitors send and download; the demo then awaits the outcomes")
	flags.StringArrayVar(&cfg.Kill, "kill", []string{"router", "frontend"}, "`part` to kill in turn: router, frontend, drain, leader, plugin, backend or none; repeatable")
	flags.DurationVar(&cfg.Age, "age", 3*time.Minute, "age added to visitors' sessions before the first kill")
	flags.BoolVar(&cfg.Unpublished, "unpublished", false, "visitors publish no LeaseSets")
	flags.Uint64Var(&cfg.Seed, "seed", 1, "random seed of the simulated network")
	flags.StringVar(&cfg.Policy, "policy", demo.Sticky, "which LeaseSets the serving routers hand out: sticky or merged")
	flags.BoolVar(&cfg.JSON, "json", false, "print the results as one JSON object")
}

// demoSAM holds the demo's flags for a SAM bridge.
type demoSAM struct {
	listen, udp string
	killEvery   time.Duration
}

func (d *demoSAM) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&d.listen, "sam", "", "`host:port` for SAM clients; runs until interrupted")
	flags.StringVar(&d.udp, "sam-udp", "", "`host:port` for their datagrams (default the port below --sam's), or none")
	flags.DurationVar(&d.killEvery, "kill-every", 0, "with --sam, interval at which the routers are killed in turn (default never)")
}

// nonSAMFlags are the demo's flags that have no meaning with --sam.
var nonSAMFlags = []string{"balancers", "backends", "plugin", "settings", "plugin-port", "allow-network", "unconfined", "tunnels", "for", "kill", "age", "unpublished", "policy"}

// checkUnused returns an error if a flag that requires --sam is set.
func (d *demoSAM) checkUnused(cmd *cobra.Command) error {
	for _, flag := range []string{"sam-udp", "kill-every"} {
		if cmd.Flags().Changed(flag) {
			return wrongUse(cmd, fmt.Errorf("--%s requires --sam", flag))
		}
	}
	return nil
}

func (d *demoSAM) run(cmd *cobra.Command, cfg demo.Config, adminAddr string) error {
	for _, flag := range nonSAMFlags {
		if cmd.Flags().Changed(flag) {
			return wrongUse(cmd, fmt.Errorf("--%s has no effect on a SAM bridge: omit either it or --sam", flag))
		}
	}
	if d.udp == "" {
		d.udp = portBelow(d.listen)
	}
	show := jsonFlag{cfg.JSON}
	sam := demo.SAMConfig{
		Routers:   cfg.Routers,
		Listen:    d.listen,
		UDP:       d.udp,
		Seed:      cfg.Seed,
		KillEvery: d.killEvery,
		Admin:     adminAddr,
		Logger:    slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelError})),
		Ready: func(sam []string, udp string, names map[string]string) error {
			return show.show(cmd, samView{sam, udp, names})
		},
		Progress: unescaped(cmd.ErrOrStderr()),
	}
	if err := sam.Check(); err != nil {
		return wrongUse(cmd, err)
	}
	return asUsageError(cmd, demo.RunSAM(cmd.Context(), sam), samprocess.ErrConfig, admin.ErrConfig)
}

// portBelow returns addr with its port decremented, which is where SAM clients send datagrams (7655
// for 7656). Port 0 stays 0.
func portBelow(addr string) string {
	host, text, _ := net.SplitHostPort(addr)
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil || port < 2 {
		return net.JoinHostPort(host, "0")
	}
	return net.JoinHostPort(host, strconv.FormatUint(port-1, 10))
}

// demoOutput returns the writer for a demo's results.
func demoOutput(cmd *cobra.Command, isJSON bool) io.Writer {
	if isJSON {
		return unescaped(cmd.OutOrStdout())
	}
	return cmd.OutOrStdout()
}
