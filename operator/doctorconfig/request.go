// Package doctorconfig describes a setup for package doctor, from its configuration file, its directory and
// its running process.
//
//	cfg := doctor.Config{Dir: dir}
//	err := new(doctorconfig.Request).Complete(ctx, &cfg)
//	report := doctor.Run(ctx, cfg)
//
// This package is unsupported: any release may change, move or delete it.
package doctorconfig

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/machine/routerprocess"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/doctor"
)

// requestTimeout limits a request to a running process.
const requestTimeout = 10 * time.Second

// A Request holds the options of "onelease doctor" that are not fields of doctor.Config.
type Request struct {
	// Proxy is a URL and Site a directory, to be examined as services.
	Proxy, Site string
	// NamesRouters means that the operator has named routers, which may be only some of the site's.
	NamesRouters bool
	// Visit fetches the sites through the network. ClientKeys open private ones.
	Visit      bool
	ClientKeys []blind.Key

	control string // the control socket of onelease up, from its configuration file
}

// Complete finds out what cfg.Dir holds, and adds the requests to the process that runs there.
func (f *Request) Complete(ctx context.Context, cfg *doctor.Config) error {
	if cfg.Dir != "" && userfile.Exists(filepath.Join(cfg.Dir, routerprocess.AccessFile)) && isRouter(cfg.Dir) {
		cfg.Dir, cfg.RouterDir = "", cfg.Dir
	}
	if cfg.Dir != "" && IsSite(cfg.Dir) {
		cfg.Dir, cfg.Site = "", cfg.Dir
	}
	cfg.Others = cfg.Dir != "" || (cfg.Site != "" && f.NamesRouters)
	switch {
	case cfg.Dir != "":
		cfg.Cluster = func(ctx context.Context) (rolestatus.ClusterStatus, error) {
			return queryLeaderStatus(ctx, cfg.Dir, cfg.Balancers)
		}
		if clustermember.Is(cfg.Dir) {
			cfg.Status = checksAt(cmp.Or(f.control, backendprocess.ControlPath(cfg.Dir)))
		}
	case cfg.Site != "" && userfile.Exists(cfg.Site):
		addSite(ctx, cfg, cmp.Or(f.control, backendprocess.ControlPath(cfg.Site)))
	default:
		cfg.Site = "" // the site has never been started
	}
	if dir := cmp.Or(cfg.Dir, cfg.Site); dir != "" {
		cfg.State = func() error {
			_, err := rollout.Stored(dir)
			return cmp.Or(clustermember.Inspect(dir), err)
		}
	}
	if cfg.RouterDir != "" {
		cfg.Status = checksAt(backendprocess.ControlPath(cfg.RouterDir))
	}
	f.addEdges(ctx, cfg)
	f.addServices(ctx, cfg)
	return f.addVisit(cfg)
}

// addEdges adds the edges of the process that runs in the directory, unless flags or a file have named routers.
func (f *Request) addEdges(ctx context.Context, cfg *doctor.Config) {
	dir := cmp.Or(cfg.Site, cfg.Dir)
	if f.NamesRouters || len(cfg.Edges) > 0 || dir == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// Other roles lack this request, and other checks report a process that does not respond.
	edges, _ := upprocess.AskEdges(ctx, cmp.Or(f.control, backendprocess.ControlPath(dir)))
	for _, edge := range edges {
		if userfile.Exists(edge.Dir) {
			cfg.Edges = append(cfg.Edges, doctor.Edge{Dir: edge.Dir, InUse: true})
		} else { // no fault, since a process in a container has other paths
			cfg.UnreachableEdges = append(cfg.UnreachableEdges, edge.Dir)
		}
	}
}

func (f *Request) addVisit(cfg *doctor.Config) error {
	dir := cmp.Or(cfg.Site, cfg.Dir)
	switch {
	case !f.Visit && len(f.ClientKeys) > 0:
		return errors.New("--client-key requires --visit")
	case !f.Visit && len(cfg.SAM) > 0:
		return errors.New("--sam requires --visit")
	case !f.Visit:
		return nil
	case cfg.Site == "" && !clustermember.Is(dir):
		return errors.New("--visit requires the --dir or --config of a running onelease up")
	}
	cfg.Visit = func(ctx context.Context) ([]visit.Result, error) {
		return upprocess.AskVisit(ctx, cmp.Or(f.control, backendprocess.ControlPath(dir)), f.ClientKeys)
	}
	return nil
}

// queryLeaderStatus returns the leader's status, using the node credentials in dir. All nodes
// except guests may request it.
func queryLeaderStatus(ctx context.Context, dir string, balancers []string) (zero rolestatus.ClusterStatus, err error) {
	client, err := controlplane.NewClient(dir, balancers...)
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
	return status, controlplane.Plain(err)
}

// isRouter reports whether a directory with an access file belongs to "onelease router", rather
// than to a site or node that keeps a copy of that file. It cannot rely on a key file, because a
// router behind an edge saves no keys.
func isRouter(dir string) bool {
	has := func(name string) bool { return userfile.Exists(filepath.Join(dir, name)) }
	_, err := nodedir.Read(dir)
	return has("router.keys") || (errors.Is(err, fs.ErrNotExist) && !has("ledger.bin") && !has(onelease.KeysFile) && !has("sites"))
}

// IsSite reports whether a directory belongs to onelease up: it is not a cluster node's, and it
// contains the control socket, a state or keys that onelease up generated.
func IsSite(dir string) bool {
	_, err := nodedir.Read(dir)
	hasRun := userfile.Exists(backendprocess.ControlPath(dir)) || userfile.Exists(filepath.Join(dir, onelease.KeysFile)) || statemark.Has(dir)
	return errors.Is(err, fs.ErrNotExist) && hasRun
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
	cfg.Cluster = func(ctx context.Context) (rolestatus.ClusterStatus, error) { return querySiteStatus(ctx, control) }
}

// querySiteStatus is like queryLeaderStatus, for onelease up without a cluster.
func querySiteStatus(ctx context.Context, control string) (rolestatus.ClusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	site, err := upprocess.Ask(ctx, control)
	if err == nil && site.Retired != nil {
		err = doctor.ErrRetired
	}
	site.Balancer.Frontends = frontendsOf(site)
	return site.Balancer, err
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

// addConfigured adds the services from a configuration file to cfg, and prepends prefix to their
// names.
func addConfigured(cfg *doctor.Config, prefix string, services []serviceset.Service) {
	for _, s := range services {
		d, err := s.Describe()
		d.Name = prefix + d.Name
		addDescribed(cfg, d, err)
	}
}

func addDescribed(cfg *doctor.Config, d serviceset.Description, err error) {
	s := doctor.Service{Name: d.Name, Err: err}
	if err == nil {
		s.Settings, s.Err = d.Open()
	}
	cfg.Services = append(cfg.Services, s)
}

// addServices adds the services given by --proxy and --site. If neither these flags nor a
// configuration file specify a service, it requests the list from the process that runs in the
// directory.
func (f *Request) addServices(ctx context.Context, cfg *doctor.Config) {
	if f.Proxy != "" {
		addConfigured(cfg, "", []serviceset.Service{{Builtin: "proxy", Settings: tomlconf.Table{"target": f.Proxy}}})
	}
	if f.Site != "" {
		addConfigured(cfg, "", []serviceset.Service{{Builtin: "site", Settings: tomlconf.Table{"root": f.Site}}})
	}
	dir := cmp.Or(cfg.Site, cfg.Dir)
	if len(cfg.Services) > 0 || dir == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// Other roles have no services, and other checks report a process that does not respond.
	running, _ := backendprocess.AskServices(ctx, cmp.Or(f.control, backendprocess.ControlPath(dir)))
	for _, d := range running {
		addDescribed(cfg, d, nil)
	}
}
