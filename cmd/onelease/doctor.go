package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/backendprocess"
	"github.com/onelease/onelease/internal/app/clustermember"
	"github.com/onelease/onelease/internal/app/doctor"
	"github.com/onelease/onelease/internal/app/rolestatus"
	"github.com/onelease/onelease/internal/app/routerprocess"
	"github.com/onelease/onelease/internal/app/routers"
	"github.com/onelease/onelease/internal/app/samprocess"
	"github.com/onelease/onelease/internal/app/upprocess"
	"github.com/onelease/onelease/internal/cluster/dialer"
	"github.com/onelease/onelease/internal/cluster/nodedir"
	"github.com/onelease/onelease/internal/cluster/pki"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/lib/userfile"
)

const doctorLong = `Doctor checks a setup, before or while it runs, and suggests a fix for each fault. It checks
files and their modes, certificates, disk space, edges, router roles, each router's I2CP, clock,
sessions, tunnels and publishing option, the LeaseSet in the netDB, and exposed ports.

Describe the setup with --dir, --keys, --router or --config. With --dir doctor also queries
the cluster's leader or onelease up. With --running the netDB should have the site's LeaseSet.
With --stopped it should not; if it does, another machine has the key.

Doctor also examines the built-in services as a visitor would: those of --config, of the process
running in --dir, or of --proxy and --site. It looks for secrets among the files, and for status
pages and the machine's names in responses. It sends requests only to the configured target.

--console is an i2pd web console. It reveals whether that router hosts the Destination too,
and, if it is a floodfill that holds the LeaseSet, whose leases are published.

Doctor changes nothing. It opens throwaway Destinations on the routers for up to two minutes;
--quick skips the slow checks. A check that cannot be made starts with "?" and gives the
reason. docs/troubleshooting.md lists all faults.

Exit codes: 0 no check failed, though some may warn; 1 a check failed; 2 invalid usage.`

func doctorCommand() *cobra.Command {
	var f doctorFlags
	cmd := &cobra.Command{
		Use:   "doctor [--dir DIR] [--keys FILE] [--router NAME=HOST:PORT,ROLE]",
		Short: "Check a setup, and suggest fixes",
		Long:  doctorLong,
		Example: `  onelease doctor --router a=/var/lib/i2pd    # is this i2pd suitable as an edge?
  onelease doctor --keys site.dat --router a=127.0.0.1:7654,member --router b=127.0.0.1:7664,member --router c=127.0.0.1:7674,publisher
  onelease doctor --dir /var/lib/onelease/router-1 --router router-1=127.0.0.1:7654,member --running
  onelease doctor --dir site-1 --running
  onelease doctor --proxy http://127.0.0.1:8080    # what would visitors learn?
  onelease doctor --config /etc/onelease/sam.toml --quick --json
  onelease doctor --keys site.dat --router a=127.0.0.1:7654 --stopped    # does another machine have the key?
  onelease doctor --keys site.dat --router a=127.0.0.1:7654 --console 127.0.0.1:7070    # or a tunnel of that i2pd?`,
		Args: noArgs,
		RunE: f.run,
	}
	flags := cmd.Flags()
	flags.StringVar(&f.dir, "dir", "", "the `directory` of a node, of onelease up, or of onelease router")
	flags.StringArrayVar(&f.balancers, "balancer", nil, "`host:port` of a balancer, instead of those in --dir; repeatable")
	flags.StringArrayVar(&f.keys, "keys", nil, "a Destination's private key `file`; repeatable")
	flags.StringArrayVar(&f.routers, "router", nil, "`name=host:port,role`: a router's I2CP, and member, publisher or refuge, also inverted or auto; or NAME=DIR, an i2pd edge; or NAME=FILE, an access file; repeatable")
	f.edgeAddress.add(cmd)
	flags.StringArrayVar(&f.consoles, "console", nil, "`host:port` of an i2pd's webconsole on this machine; repeatable")
	flags.StringVar(&f.file, "config", "", "TOML `file` whose name starts with its role, such as frontend.toml; otherwise one for onelease sam")
	flags.StringVar(&f.proxy, "proxy", "", "`URL` of a server to examine, as for onelease up")
	flags.StringVar(&f.site, "site", "", "`directory` of files to examine, as for onelease up")
	flags.BoolVar(&f.running, "running", false, "the site is running, so the netDB should have its LeaseSet")
	flags.BoolVar(&f.stopped, "stopped", false, "the site has been stopped everywhere for ten minutes, so the netDB should have no LeaseSet")
	flags.BoolVar(&f.quick, "quick", false, "skip the checks that take up to two minutes: tunnels and publish-option")
	f.json.add(cmd)
	return cmd
}

// doctorFlags holds the flags of the doctor command.
type doctorFlags struct {
	dir, file, proxy, site             string
	control                            string // control socket of onelease up, from its configuration file
	balancers, keys, routers, consoles []string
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
		return fmt.Errorf("%d of %s failed", report.Failed, counted(uint32(len(report.Results)), "check"))
	}
	return nil
}

// config describes the setup to check.
func (f *doctorFlags) config(cmd *cobra.Command) (cfg doctor.Config, err error) {
	if cmp.Or(f.dir, f.file, f.proxy, f.site) == "" && len(f.keys)+len(f.routers) == 0 {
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
	cfg = doctor.Config{Dir: f.dir, Balancers: f.balancers, Keys: f.keys, Consoles: f.consoles, Quick: f.quick}
	if err := f.addRouters(cmd, &cfg); err != nil {
		return cfg, err
	}
	if cfg.Dir != "" && userfile.Exists(filepath.Join(cfg.Dir, routerprocess.AccessFile)) && isRouter(cfg.Dir) {
		cfg.Dir, cfg.RouterDir = "", cfg.Dir
	}
	if cfg.Dir != "" && isSite(cfg.Dir) {
		cfg.Dir, cfg.Site = "", cfg.Dir
	}
	cfg.Others = cfg.Dir != "" || (cfg.Site != "" && len(f.routers) > 0)
	switch {
	case f.running:
		cfg.Life = doctor.Running
	case f.stopped:
		cfg.Life = doctor.Stopped
	}
	switch {
	case cfg.Dir != "":
		cfg.Cluster = func(ctx context.Context) (rolestatus.ClusterStatus, error) {
			return queryLeaderStatus(ctx, cfg.Dir, cfg.Balancers)
		}
		if clustermember.Is(cfg.Dir) {
			cfg.Status = checksAt(cmp.Or(f.control, backendprocess.ControlPath(cfg.Dir)))
		}
	case cfg.Site != "" && userfile.Exists(cfg.Site):
		addSite(cmd.Context(), &cfg, cmp.Or(f.control, backendprocess.ControlPath(cfg.Site)))
	default:
		cfg.Site = "" // the site has never been started
	}
	if cfg.RouterDir != "" {
		cfg.Status = checksAt(backendprocess.ControlPath(cfg.RouterDir))
	}
	f.addServices(cmd.Context(), &cfg)
	return cfg, nil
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
		switch of := config.(type) {
		case *samprocess.Config:
			bridge = *of
		case *upprocess.Config:
			bridge.Routers, f.control = of.Written(), of.Control
			for _, r := range of.OwnRouters {
				bridge.OwnRouters = append(bridge.OwnRouters, samprocess.OwnRouter{Name: r.Name, Edge: r.Edge, EdgeAddress: r.EdgeAddress, Access: r.Access})
			}
		case *backendprocess.Config:
			for _, r := range of.OwnRouters {
				cfg.Access = append(cfg.Access, r.Access)
			}
		case *frontendFile:
			r, _ := of.ownRouter()
			bridge.OwnRouters = []samprocess.OwnRouter{{Name: r.Name, Edge: r.Edge, EdgeAddress: r.EdgeAddress}}
		case *routerprocess.Config:
			bridge.OwnRouters = []samprocess.OwnRouter{{Name: routers.Inside, Edge: of.Edge, EdgeAddress: of.EdgeAddress}}
		}
		addRole(cfg, config)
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
	if err := cmp.Or(f.edgeAddress.applyToSAM(bridge.OwnRouters), addOwnRouters(cfg, bridge.OwnRouters)); err != nil {
		return wrongUse(cmd, err)
	}
	stockRouters, err := bridge.Written()
	if err != nil {
		return asUsageError(cmd, err, samprocess.ErrConfig)
	}
	for _, r := range stockRouters {
		cfg.Routers = append(cfg.Routers, toDoctorRouter(r))
		cfg.Secrets = appendNonEmpty(cfg.Secrets, r.PasswordFile)
	}
	return nil
}

// addOwnRouters adds the access files and edges of Onelease routers.
func addOwnRouters(cfg *doctor.Config, all []samprocess.OwnRouter) (err error) {
	for _, r := range all {
		cfg.Access = appendNonEmpty(cfg.Access, r.Access)
		if r.Edge == "" {
			continue
		}
		edge := doctor.Edge{Dir: r.Edge}
		if r.EdgeAddress != "" {
			edge.Address, err = routers.ParseEdgeAddress(r.EdgeAddress)
			if err != nil {
				return err
			}
		}
		cfg.Edges = append(cfg.Edges, edge)
	}
	return nil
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

// addRole adds the settings from a role's configuration file to cfg. It does not add a SAM bridge's
// routers.
func addRole(cfg *doctor.Config, config any) {
	dir, balancers := "", []string(nil)
	switch c := config.(type) {
	case *samprocess.Config:
		dir, balancers = c.Dir, c.Balancers
		cfg.Secrets = appendNonEmpty(cfg.Secrets, c.TLSKey, c.Users)
		cfg.Certificates = appendNonEmpty(cfg.Certificates, c.TLSCert)
		for _, addr := range c.Listen {
			cfg.Listeners = append(cfg.Listeners, doctor.Listener{Addr: addr, TLS: c.TLSCert != ""})
		}
	case *frontendFile:
		dir, balancers = c.Dir, c.Balancers
		if r, own := c.ownRouter(); own {
			cfg.Access = appendNonEmpty(cfg.Access, r.Access)
			break
		}
		cfg.Routers = append(cfg.Routers, c.doctorRouter())
		cfg.Secrets = appendNonEmpty(cfg.Secrets, c.RouterPasswordFile)
	case *balancerFile:
		dir = c.Dir
		cfg.Secrets = appendNonEmpty(cfg.Secrets, c.PassphraseFile, c.IdentityFile)
	case *backendprocess.Config:
		dir, balancers = c.Dir, c.Balancers
		cfg.Keys = appendNonEmpty(cfg.Keys, c.Keys)
		addConfigured(cfg, "", c.Services)
	case *upprocess.Config:
		cfg.Site = c.Dir
		cfg.Keys = appendNonEmpty(cfg.Keys, c.Keys)
		addConfigured(cfg, "", c.Services)
		for _, s := range c.Sites {
			addConfigured(cfg, s.Name+"/", s.Services)
			cfg.Keys = appendNonEmpty(cfg.Keys, s.Keys)
		}
	case *routerprocess.Config:
		cfg.RouterDir = c.Dir
	}
	cfg.Dir = cmp.Or(cfg.Dir, dir)
	if len(cfg.Balancers) == 0 {
		cfg.Balancers = balancers
	}
}

// doctorRouter returns the frontend's router as a doctor.Router.
func (f *frontendFile) doctorRouter() doctor.Router {
	return doctor.Router{
		Name: filepath.Base(f.Dir), Addr: f.Router, Publisher: f.Publisher, Refuge: f.Refuge,
		Member: f.Member || (!f.Publisher && !f.Refuge), DontPublish: frontend.Quirk(f.DontPublish),
		User: f.RouterUser, Password: passwordFromFile(f.RouterPasswordFile),
	}
}

// passwordFromFile returns the password in a file, or "" on error. The error is reported
// separately, by doctor's file checks.
func passwordFromFile(path string) string {
	text, _ := userfile.ReadSecret(path, "password")
	return text
}

// appendNonEmpty appends the paths that are not empty.
func appendNonEmpty(to []string, paths ...string) []string {
	return append(to, slices.DeleteFunc(paths, func(p string) bool { return p == "" })...)
}

// toDoctorRouter converts r to a doctor.Router.
func toDoctorRouter(r routers.Router) doctor.Router {
	return doctor.Router{
		Name: r.Name, Addr: r.Address, Member: r.Has(routers.Member), Publisher: r.Has(routers.Publisher), Refuge: r.Has(routers.Refuge),
		DontPublish: frontend.Quirk(r.DontPublish), User: r.User, Password: passwordFromFile(r.PasswordFile),
	}
}

// queryLeaderStatus returns the leader's status, using the node credentials in dir. All nodes
// except guests may request it.
func queryLeaderStatus(ctx context.Context, dir string, balancers []string) (zero rolestatus.ClusterStatus, err error) {
	client, err := cluster.NewClient(dir, balancers...)
	if err != nil {
		return zero, err
	}
	leader, err := client.AwaitLeader(ctx)
	if err != nil {
		return zero, rolestatus.WithExpiry(ctx, client, err)
	}
	defer leader.Close()
	if client.Credentials().Credentials().Identity().Role == pki.Guest {
		return zero, doctor.ErrNotTold
	}
	status, err := rolestatus.AskCluster(ctx, leader)
	if err == nil {
		err = status.AskNodes(ctx, leader)
	}
	return status, cluster.Plain(err)
}

// isRouter reports whether a directory with an access file belongs to "onelease router", rather
// than to a site or node that keeps a copy of that file. It cannot rely on a key file, because a
// router behind an edge saves no keys.
func isRouter(dir string) bool {
	has := func(name string) bool { return userfile.Exists(filepath.Join(dir, name)) }
	_, err := nodedir.Read(dir)
	return has("router.keys") || (errors.Is(err, fs.ErrNotExist) && !has("ledger.bin") && !has(onelease.KeysFile) && !has("sites"))
}

// isSite reports whether a directory belongs to onelease up: it is not a cluster node's, and it
// contains the control socket or keys that onelease up generated.
func isSite(dir string) bool {
	_, err := nodedir.Read(dir)
	return errors.Is(err, fs.ErrNotExist) && (userfile.Exists(backendprocess.ControlPath(dir)) || userfile.Exists(filepath.Join(dir, onelease.KeysFile)))
}

// addSite adds the checks of a Site to cfg. It queries the control socket immediately, to learn the
// Destination.
func addSite(ctx context.Context, cfg *doctor.Config, control string) {
	if keyFile := filepath.Join(cfg.Site, onelease.KeysFile); userfile.Exists(keyFile) && !slices.Contains(cfg.Keys, keyFile) {
		cfg.Keys = append(cfg.Keys, keyFile)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	cfg.Status = checksAt(control)
	site, err := upprocess.Ask(ctx, control)
	if hash, parseErr := i2p.ParseBase32(site.Destination); err == nil && parseErr == nil {
		cfg.Destinations = append(cfg.Destinations, hash)
	}
	for _, other := range site.Sites[min(1, len(site.Sites)):] {
		if hash, err := i2p.ParseBase32(other.Destination); err == nil {
			cfg.Destinations = append(cfg.Destinations, hash)
		}
	}
	if err == nil && site.Retired != nil {
		err = doctor.ErrRetired
	}
	site.Balancer.Frontends = frontendsOf(site)
	cfg.Cluster = func(context.Context) (rolestatus.ClusterStatus, error) { return site.Balancer, err }
}

// checksAt returns a function that asks the process at a control socket for its checks.
func checksAt(control string) func(context.Context) ([]admin.Check, error) {
	return func(ctx context.Context) ([]admin.Check, error) {
		client := admin.Client{Addr: admin.Unix + control}
		report, err := client.Report(ctx)
		return report.Checks, err
	}
}

// frontendsOf returns a site's frontends as the balancer reports them. If a router is down, it uses
// the error from the frontend's own status, which is more detailed.
func frontendsOf(site upprocess.Status) []rolestatus.ClusterFrontend {
	all := site.Balancer.Frontends
	for i := range all {
		for _, f := range site.Frontends {
			if f.Name == all[i].Name && !f.RouterUp {
				all[i].Error = f.RouterError
			}
		}
	}
	return all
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
	fmt.Fprintf(w, "%s: %d failed, %d with warnings, %d not checked\n", counted(uint32(len(v.Results)), "check"), v.Failed, v.Warned, v.Unknown)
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
