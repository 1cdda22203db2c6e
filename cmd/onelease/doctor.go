package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/machine/samprocess"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/operator/doctorconfig"
)

const doctorLong = `Doctor checks a setup, before or while it runs, and suggests a fix for each fault. It changes
nothing. docs/troubleshooting.md lists all faults.

With --dir it checks a machine: its files and their modes, certificates, disk space, exposed ports,
the cluster, and the edges of a running onelease up. --router NAME=DIR checks whether an i2pd is
suitable as an edge.

Doctor also examines the built-in services as a visitor would: those of --config, of the process
running in --dir, or of --proxy and --site. It looks for secrets among the files, and for status
pages and the machine's names in responses. It sends requests only to the configured target.

--visit proves that a site works. The running onelease up builds new tunnels, looks each site up
in the netDB, and requests its page through each lease, from new Destinations. With --sam,
a stock router then visits too, with new keys, and doctor shows how long each step took.

A check that cannot be made starts with "?" and gives the reason.

Other modes. --router NAME=HOST:PORT,ROLE checks a router's I2CP, clock, sessions, tunnels and
publishing option. Doctor opens throwaway Destinations there for up to two minutes, unless you
give --quick. With --running the netDB should have the site's LeaseSet. With --stopped it should
not; if it does, another machine has the key. --console is an i2pd web console. It reveals
whether that router hosts the Destination too, and, if it is a floodfill that holds the LeaseSet,
whose leases are published.

Exit codes: 0 no check failed, though some may warn; 1 a check failed; 2 invalid usage.`

var doctorFlagGroups = []flagGroup{
	{"Flags for the setup", "dir router edge-address config keys proxy site"},
	{"Flags for a visit", "visit sam client-key"},
	{"Further flags", ""},
	{"Flags for other modes", "stopped console balancer"},
}

func doctorCommand() *cobra.Command {
	var f doctorFlags
	cmd := &cobra.Command{
		Use:   "doctor [--dir DIR] [--visit] [--router NAME=DIR]",
		Short: "Check a setup, and suggest fixes",
		Long:  doctorLong,
		Example: `  onelease doctor --dir site-1    # is this machine in order?
  onelease doctor --dir site-1 --visit    # does the site work?
  onelease doctor --dir site-1 --visit --sam 127.0.0.1:7656    # can that router reach the site?
  onelease doctor --router a=/var/lib/i2pd    # is this i2pd suitable as an edge?
  onelease doctor --proxy http://127.0.0.1:8080    # what would visitors learn?
  onelease doctor --keys site.dat --router a=127.0.0.1:7654 --stopped    # over I2CP: does another machine have the key?`,
		Args: noArgs,
		RunE: f.run,
	}
	flags := cmd.Flags()
	flags.StringVar(&f.dir, "dir", "", "the `directory` of a node, of onelease up, or of onelease router")
	flags.StringArrayVar(&f.balancers, "balancer", nil, "`host:port` of a balancer, instead of those in --dir; repeatable")
	flags.StringArrayVar(&f.keys, "keys", nil, "a Destination's private key `file`; repeatable")
	flags.StringArrayVar(&f.routers, "router", nil, "name=dir of an i2pd edge; or `name=host:port,role`, a router's I2CP with member, publisher or refuge, also inverted or auto; or name=file, an access file; repeatable")
	f.edgeAddress.add(cmd)
	flags.StringArrayVar(&f.consoles, "console", nil, "`host:port` of an i2pd's webconsole on this machine; repeatable")
	flags.StringVar(&f.file, "config", "", "TOML `file` whose name starts with its role, such as frontend.toml; otherwise one for onelease sam")
	flags.StringVar(&f.Proxy, "proxy", "", "`URL` of a server to examine, as for onelease up")
	flags.StringVar(&f.Site, "site", "", "`directory` of files to examine, as for onelease up")
	flags.BoolVar(&f.running, "running", false, "the site is running, so the netDB should have its LeaseSet")
	flags.BoolVar(&f.stopped, "stopped", false, "the site has been stopped everywhere for ten minutes, so the netDB should have no LeaseSet")
	flags.BoolVar(&f.Visit, "visit", false, "fetch each running site through the network, as a new visitor, through each of its leases")
	flags.StringArrayVar(&f.sam, "sam", nil, "with --visit: also visit through the SAM port at `host:port`, on this machine or a private IP address; repeatable")
	flags.StringVar(&f.clientKey, "client-key", "", "with --visit: `file` with the key of a private site's client, mode 0600")
	flags.BoolVar(&f.quick, "quick", false, "skip the checks that take up to two minutes: tunnels and publish-option")
	f.json.add(cmd)
	groupFlags(cmd, doctorFlagGroups)
	return cmd
}

// doctorFlags holds the flags of the doctor command.
type doctorFlags struct {
	doctorconfig.Request
	dir, file, clientKey               string
	balancers, keys, routers, consoles []string
	sam                                []string
	running, stopped, quick            bool
	edgeAddress                        edgeAddressFlag
	json                               jsonFlag
}

func (f *doctorFlags) run(cmd *cobra.Command, _ []string) error {
	cfg, err := f.config(cmd)
	if err != nil {
		return err
	}
	if !f.json.on {
		cfg.Progress = func(all []doctor.Pending) { printPending(cmd.ErrOrStderr(), all) }
	}
	report := doctor.Run(cmd.Context(), cfg)
	if err := cmd.Context().Err(); err != nil {
		return errors.New("interrupted before all checks had finished")
	}
	if err := f.json.show(cmd, doctorView{report}); err != nil {
		return err
	}
	if report.Failed > 0 {
		return fmt.Errorf("%d of %s failed", report.Failed, quantity.Of(len(report.Results), "check"))
	}
	return nil
}

// config describes the setup to check.
func (f *doctorFlags) config(cmd *cobra.Command) (cfg doctor.Config, err error) {
	if cmp.Or(f.dir, f.file, f.Proxy, f.Site) == "" && len(f.keys)+len(f.routers) == 0 {
		return cfg, wrongUse(cmd, errors.New("nothing to check: give --dir, --keys, --router, --config, --proxy or --site"))
	}
	if f.dir != "" {
		if err := needExistingDir(cmd, f.dir); err != nil {
			return cfg, err
		}
	}
	if err := atMostOne(cmd, "running", "stopped"); err != nil {
		return cfg, err
	}
	for _, addr := range f.consoles {
		if !dialer.Loopback(addr) {
			return cfg, wrongUse(cmd, fmt.Errorf("--console %q: want host:port on this machine, such as 127.0.0.1:7070", addr))
		}
	}
	for _, addr := range f.sam {
		if !isPrivatePort(addr) {
			return cfg, wrongUse(cmd, fmt.Errorf("--sam %q: want host:port on this machine or at a private IP address, such as 127.0.0.1:7656; "+
				"SAM is not encrypted, so forward a distant router's port with ssh", addr))
		}
	}
	cfg = doctor.Config{
		Dir:       f.dir,
		SAM:       f.sam,
		Balancers: f.balancers,
		Keys:      f.keys,
		Consoles:  f.consoles,
		Quick:     f.quick,
	}
	if err := f.addRouters(cmd, &cfg); err != nil {
		return cfg, err
	}
	switch {
	case f.running:
		cfg.Life = doctor.Running
	case f.stopped:
		cfg.Life = doctor.Stopped
	}
	f.NamesRouters = len(f.routers) > 0
	f.ClientKeys, err = readClientKey(cmd, f.clientKey)
	if err != nil {
		return cfg, err
	}
	if err := f.Complete(cmd.Context(), &cfg); err != nil {
		return cfg, wrongUse(cmd, err)
	}
	return cfg, nil
}

// isPrivatePort reports whether a connection to addr stays off the Internet, where it would show the site's address.
func isPrivatePort(addr string) bool {
	at, err := netip.ParseAddrPort(strings.Replace(addr, "localhost:", "127.0.0.1:", 1))
	return err == nil && at.Port() != 0 && !transport.IsPublic(at.Addr().Unmap())
}

// addRouters adds the routers from --config and from each --router. Flags take precedence over the
// file.
func (f *doctorFlags) addRouters(cmd *cobra.Command, cfg *doctor.Config) error {
	var bridge samprocess.Config
	if f.file != "" {
		config, err := readRole(f.file)
		if err != nil {
			return wrongUse(cmd, fmt.Errorf("configuration: %w", inFile(f.file, err)))
		}
		bridge = f.AddFile(cfg, config)
	}
	for _, text := range f.routers {
		if own, ok := samprocess.ParseOwnRouter(text); ok && cmp.Or(own.Access, own.Edge) != "" {
			bridge.OwnRouters = append(bridge.OwnRouters, own)
			continue
		}
		r, err := routers.Parse(text)
		if err != nil {
			return wrongUse(cmd, err)
		}
		bridge.Routers = append(bridge.Routers, r)
	}
	if err := f.edgeAddress.applyToSAM(bridge.OwnRouters); err != nil {
		return wrongUse(cmd, err)
	}
	if err := doctorconfig.AddOwnRouters(cfg, bridge.OwnRouters); err != nil {
		return wrongUse(cmd, err)
	}
	return asUsageError(cmd, doctorconfig.AddStockRouters(cfg, bridge), samprocess.ErrConfig)
}

// readRole reads a configuration file. The file name's prefix selects the role; without a known
// prefix, the file is read as a SAM bridge's configuration.
func readRole(path string) (config any, err error) {
	r, roleErr := roleOf(path)
	if roleErr != nil {
		if r, err = roleByName("sam"); err != nil {
			return nil, err
		}
	}
	config = r.empty()
	_, err = tomlconf.ReadFile(path, config)
	if err != nil && roleErr != nil && !errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w; it was read as a file for onelease sam: for another role, begin its name with the role, as in up-%s", err, filepath.Base(path))
	}
	return config, err
}

// A doctorView presents a doctor.Report. Its JSON encoding is the report's.
type doctorView struct{ doctor.Report }

// stateMarks holds the prefix of a check's line for each state.
var stateMarks = map[doctor.State]string{doctor.OK: "ok", doctor.Warn: "warn", doctor.Fail: "fail", doctor.Unknown: "?"}

func (v doctorView) text(w io.Writer) {
	for _, r := range v.Results {
		label := r.Check
		if r.On != "" {
			label += " " + r.On
		}
		fmt.Fprintf(w, "%-4s  %s: %s\n", stateMarks[r.State], label, r.Found)
		if r.Cure != "" {
			fmt.Fprintf(w, "      -> %s\n", r.Cure)
		}
	}
	fmt.Fprintf(w, "%s: %d failed, %d with warnings, %d not checked\n", quantity.Of(len(v.Results), "check"), v.Failed, v.Warned, v.Unknown)
}

// printPending prints the slow checks that are still running.
func printPending(w io.Writer, all []doctor.Pending) {
	for _, p := range all {
		label := p.Check
		if p.On != "" {
			label += " " + p.On
		}
		fmt.Fprintf(w, "... %s: %s of at most %s\n", label, span(p.Since), span(p.Limit))
	}
}
