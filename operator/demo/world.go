package demo

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/operator/demo/tally"
)

// A world is the embedded network with the Destination and its visitors.
type world struct {
	network *simnet.Network
	site    *assembly.Site
	local   *controlplane.Local // the balancers, if there are several
	dir     *tempdir.Dir
	dest    i2p.Destination
	tally   *tally.Tally
	clients []*client
	workers []*worker
	plugins []*plugin.Supervisor // of the backends, if they run one
	probes  *probes              // nil without a plugin

	// These fields cache the leader's last status, which is used while there is no leader.
	status    *controlpb.Status
	merged    *controlpb.LeaseSetStatus
	publishes uint64
}

// balancers returns the leader's status, or the last one while no balancer leads.
func (w *world) balancers() *controlpb.Status {
	if b := w.site.Balancer(); b != nil {
		w.status = b.Status()
	}
	if m := w.status.GetMerged(); m != nil && m.GetSeq() != w.merged.GetSeq() {
		w.merged = m
		w.publishes++
	}
	return w.status
}

// profile is the routers' behaviour, which matches Debian's i2pd.
var profile = simnet.I2PD245

// newWorld creates the network, the node and the visitors. The visitors do not send yet.
func newWorld(cfg Config) (*world, error) {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		return nil, err
	}
	dir, err := tempdir.Make("", "onelease-demo-")
	if err != nil {
		return nil, fmt.Errorf("directory for the balancer's state: %w", err)
	}
	discardLog := slog.New(slog.DiscardHandler)
	w := &world{
		network: simnet.New(simnet.Config{
			Seed:    cfg.Seed,
			Tunnels: simnet.TunnelTimes{Opening: cfg.firstTunnelDelay},
			Logger:  discardLog,
		}),
		dir:  dir,
		dest: keys.Destination,
	}
	if err := w.start(cfg, keys, discardLog); err != nil {
		return nil, errors.Join(err, w.close())
	}
	w.findHosts()
	w.addClients(cfg)
	return w, nil
}

// start starts the site, and the balancers before it if there are several.
func (w *world) start(cfg Config, keys *i2p.Keys, discardLog *slog.Logger) (err error) {
	policy := balancer.Policy{Tunnels: cfg.Tunnels}
	spec, err := assembly.SpecOf(&onelease.Config{Keys: keys, Routers: w.routers(cfg), Logger: discardLog})
	if err != nil {
		return err
	}
	spec.Unpublished = false
	spec.Backends, err = w.newBackends(cfg)
	if err != nil {
		return err
	}

	if cfg.Balancers == 1 {
		spec.Dir = w.dir.Path()
		spec.Balancer.Policy = policy
		w.site, err = assembly.Start(spec)
		return err
	}

	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	w.local, err = controlplane.StartLocal(ctx, controlplane.LocalConfig{
		Dir:       w.dir.Path(),
		Balancers: cfg.Balancers,
		Keys:      keys,
		Policy:    policy,
		Logger:    discardLog,
	})
	if err != nil {
		return err
	}
	spec.Balancers = w.local
	w.site, err = assembly.Start(spec)
	return err
}

// publisherName is the name of the publish-only router.
const publisherName = "publisher"

// routerName returns the name of the i-th member.
func routerName(i int) string { return fmt.Sprintf("router-%d", i+1) }

// routers adds the members and one publisher to the network. With the Merged policy the members keep
// their per-router LeaseSets to themselves.
func (w *world) routers(cfg Config) []onelease.Router {
	memberProfile := profile
	memberProfile.Ratchet.NeverBundles = cfg.Policy == Merged
	routers := make([]onelease.Router, 0, cfg.Routers+1)
	for i := range cfg.Routers {
		name := routerName(i)
		r := w.network.NewRouter(simnet.RouterConfig{Name: name, Profile: memberProfile})
		routers = append(routers, onelease.Router{Name: name, Dial: r.DialI2CP, Member: true})
	}
	r := w.network.NewRouter(simnet.RouterConfig{Name: publisherName, Profile: profile})
	return append(routers, onelease.Router{Name: publisherName, Dial: r.DialI2CP, Publisher: true})
}

// view returns a status view of the node, like the one that "onelease up" uses.
func (w *world) view() *upprocess.View {
	return &upprocess.View{Site: w.site, Name: "demo", Destination: w.dest.Base32(), Since: time.Now()}
}

func (w *world) addClients(cfg Config) {
	count := cfg.Routers * remotesPerRouter
	if cfg.Plugin != "" || cfg.site != nil {
		w.probes = newProbes()
	}
	w.tally = tally.New(count)
	w.tally.RecoverWithin(moveTimeout)
	for number := range count {
		w.clients = append(w.clients, w.newClient(number, cfg))
	}
}

// close stops everything and removes the temporary directory. It may be called only once.
func (w *world) close() error {
	var err error
	if w.site != nil {
		err = w.site.Close()
	}
	if w.local != nil {
		err = errors.Join(err, w.local.Close())
	}
	w.network.Close()
	return errors.Join(err, w.dir.Remove())
}

// published returns the published LeaseSet as a floodfill returns it.
func (w *world) published() (*i2p.LeaseSet2, []byte) {
	raw, ok := w.network.Lookup(w.dest.Hash())
	if !ok {
		return nil, nil
	}
	ls, _, err := i2p.ParseLeaseSet2(raw)
	if err != nil {
		return nil, nil
	}
	return ls, raw
}

// errNotReady means that the routers did not become ready in time.
var errNotReady = errors.New("the complete LeaseSet did not reach the netDB within two minutes")

// readyTimeout is how long the routers may take to become ready.
const readyTimeout = 2 * time.Minute

// waitReady waits until the netDB has a LeaseSet with as many leases as fit, every visitor can
// send, and all plugins are running.
func (w *world) waitReady(ctx context.Context, cfg Config, progress func(*controlpb.Status)) error {
	ctx, cancel := context.WithTimeoutCause(ctx, readyTimeout, errNotReady)
	defer cancel()
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	want := min(cfg.Routers*cfg.Tunnels, i2p.MaxLeases)
	for {
		progress(w.balancers())
		if err := w.checkPluginStart(); err != nil {
			return err
		}
		if ls, _ := w.published(); ls != nil && len(ls.Leases) >= want && w.clientsReady() && w.pluginsReady() {
			return nil
		}
		select {
		case <-w.site.Done():
			return w.site.Close() // Close returns the cause
		case <-ctx.Done():
			if errors.Is(context.Cause(ctx), errNotReady) {
				return errNotReady
			}
			return ErrInterrupted
		case <-ticker.C:
		}
	}
}

func (w *world) clientsReady() bool {
	for _, c := range w.clients {
		if !c.remote.Ready() {
			return false
		}
	}
	return true
}
