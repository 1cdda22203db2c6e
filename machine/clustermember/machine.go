// Package clustermember runs all three roles of a cluster in one process, for "onelease up --cluster" and
// for linked programs: a balancer, a frontend for each router, and a backend for each site. They are
// ordinary members of the cluster that share one directory and one port. The package also creates
// that directory, by converting a single process's, by joining a cluster, or from a backup.
//
//	m, err := clustermember.Start(clustermember.Config{Dir: dir, Address: "10.0.0.1:7660", Sites: sites, Routers: routers})
//	err = m.ConfirmFounding(ctx)
//	b, err := m.StartBackend(ctx, sites[0], spec)
//	defer m.Close()
//
// DESIGN.md explains the decisions.
//
// This package is unsupported: any release may change, move or delete it.
package clustermember

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/sockets"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Config describes a machine.
type Config struct {
	// Dir is the machine's directory, which must exist.
	Dir string
	// Address is the host:port at which other machines reach this one. Listen overrides where the
	// machine listens.
	Address, Listen string
	// Name names the machine. If it is empty, a new machine gets a random name.
	Name string
	// Token returns the token with which to join a cluster. If Dir is part of a cluster
	// already, it is only compared with that. If Token is nil, the Sites become a new cluster.
	Token func() (*pki.Token, error)
	// Secret, if set, encrypts the keys that the machine stores.
	Secret *keystore.Secret
	// Preset is as in controlplane.Config.
	Preset raftstate.Preset
	// Sites are the configured sites. The first one becomes a new cluster's first Destination.
	Sites []Site
	// Routers names the configured routers. OwnRouters means that they are Onelease routers.
	Routers    []string
	OwnRouters bool
	Logger     *slog.Logger
	// Network connects the machines; the operating system's TCP if nil.
	Network sockets.Network
	// Now is as in controlplane.Config.
	Now func() time.Time
	// WallClock is as in driver.Config.
	WallClock func() time.Time
}

// A Site is one Destination as this machine's configuration describes it.
type Site struct {
	// Name identifies the site on all machines.
	Name string
	// Dir is the directory that the site has without a cluster.
	Dir string
	// Keys are set if the configuration names a key file.
	Keys    *i2p.Keys
	KeyFile string
	// KeysErr is set instead if that file does not exist, which is fine if the cluster has the keys.
	KeysErr error
	// Tunnels holds the settings of the cluster's policy that the configuration determines.
	Tunnels Tunnels
	// Privacy has the Auth and the Initial clients of a private site.
	Privacy privacy.Change
	// ServeWithoutMajority is the setting of that name.
	ServeWithoutMajority bool
	// AccessLists describes those of the site's services.
	AccessLists accesslist.Site
}

// A Machine is a running balancer, with the frontends and backends of its process.
type Machine struct {
	cfg    Config
	log    *slog.Logger
	lock   *dirlock.Held
	info   nodedir.Info
	first  *i2p.Keys              // the first Destination's keys
	ca     atomic.Pointer[pki.CA] // replaced under membersMu
	port   *port
	joined bool // this start has used the token
	node   *controlplane.Node

	startedAt   time.Time // when the balancer began to answer calls
	mustDiscard bool      // ConfirmFounding has refused the provisional cluster

	stopping  context.Context // canceled by BeginStop
	beginStop context.CancelFunc

	// membersMu is held while a member's directory is created or removed. It is acquired before mu.
	membersMu syncs.Mutex
	// copiesMu serializes tendKeyCopies. It is acquired after membersMu.
	copiesMu syncs.Mutex
	// checkedAt is when repairCertificates last succeeded.
	checkedAt time.Time
	// encryptedPrivacy is what markEncryptedKeys last wrote.
	encryptedPrivacy string

	stop   context.CancelFunc
	upkeep sync.WaitGroup

	mu        sync.Mutex
	routers   []string             // the configured routers
	sites     map[string]Tunnels   // the configured sites
	refused   map[string]error     // why routers were stopped
	generated map[string]bool      // sites whose key files this process has created
	frontends map[string]*Frontend // by router
	backends  map[string]*Backend  // by site
}

// Start creates the machine's part of Config.Dir if necessary, and starts the balancer. It does not
// wait for a leader. An error that the operator must correct is a userfile.ErrMistake.
func Start(ctx context.Context, cfg Config) (_ *Machine, err error) {
	if cfg.Network == nil {
		cfg.Network = hostNetwork{}
	}
	m := &Machine{
		cfg:       cfg,
		log:       cmp.Or(cfg.Logger, slog.Default()),
		stop:      func() {},
		generated: map[string]bool{},
		frontends: map[string]*Frontend{},
		backends:  map[string]*Backend{},
		refused:   map[string]error{},
	}
	m.stopping, m.beginStop = context.WithCancel(context.Background())
	m.Configure(cfg.Routers, cfg.Sites)
	defer func() {
		if err != nil {
			m.Close()
		}
	}()
	m.lock, err = dirlock.Lock(cfg.Dir)
	if err != nil {
		return nil, err
	}
	// Listen first, so that a port that is in use neither converts the directory nor costs a token.
	m.port, err = listen(cfg.Network, cfg.Address, cmp.Or(cfg.Listen, cfg.Address), m.log)
	if err != nil {
		return nil, err
	}
	if err := m.prepareDir(ctx); err != nil {
		return nil, err
	}
	if !m.isProvisional() {
		if err := m.removeLeftovers(); err != nil {
			return nil, err
		}
	}
	if err := m.load(); err != nil {
		return nil, err
	}
	for _, step := range []func(context.Context) error{m.checkToken, m.checkAccessLists, m.changeAddress} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	m.node, err = controlplane.Start(controlplane.Config{
		Dir:       cfg.Dir,
		Listener:  m.port.balancer,
		Dial:      m.port.dial,
		Forward:   m.port.forward,
		Problem:   m.problem,
		AmendList: m.describeCaretakers,
		Preset:    cfg.Preset,
		Now:       cfg.Now,
		LookEvery: balancer.LookEvery,
		Logger:    m.log,
	})
	if err != nil {
		return nil, err
	}
	m.startedAt = time.Now()
	if err := m.node.Unlock(m.first); err != nil {
		return nil, err
	}
	ctx, m.stop = context.WithCancel(context.Background())
	m.upkeep.Go(func() { m.maintain(ctx) })
	m.upkeep.Go(func() { m.watchWithdrawal(ctx) })
	m.log.Info("machine started", "name", m.info.Name, "addr", m.info.Address)
	m.warnOfPlainKeys()
	return m, nil
}

// load reads the directory, and checks it against the configuration.
func (m *Machine) load() (err error) {
	m.info, err = nodedir.Read(m.cfg.Dir)
	if err != nil {
		return err
	}
	switch c, info := &m.cfg, &m.info; {
	case info.Role != string(pki.Balancer):
		err = fmt.Errorf("--dir %s belongs to %s %s of a cluster: give another directory, which may be new", c.Dir, info.Role, info.Name)
	case c.Name != "" && c.Name != info.Name:
		err = fmt.Errorf("--name %s: this machine is %s in its cluster, and cannot be renamed: omit --name", c.Name, info.Name)
	}
	if err != nil {
		return userfile.Mistake(err)
	}
	if m.first == nil {
		m.first, err = m.firstKeys(m.cfg.Sites)
		if err != nil {
			return err
		}
	}
	var ca *pki.CA
	if pki.HasOpen(m.cfg.Dir) {
		ca, err = pki.LoadOpen(m.cfg.Dir)
	} else {
		ca, err = pki.LoadSealed(m.cfg.Dir, sealedkeys.CASeal(m.first))
	}
	if err != nil {
		return err
	}
	m.ca.Store(ca)
	if err := os.MkdirAll(membersDir(m.cfg.Dir), 0o700); err != nil {
		return err
	}
	return m.repairCertificates()
}

// Configure sets the routers and sites that the configuration names. The machine removes its other
// frontends and backends from the cluster once they have stopped.
func (m *Machine) Configure(routers []string, sites []Site) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.routers = routers
	m.sites = map[string]Tunnels{}
	for _, s := range sites {
		m.sites[s.Name] = s.Tunnels
	}
}

// Name returns the machine's name, which is also that of its balancer and its backends.
func (m *Machine) Name() string { return m.info.Name }

// Recovered returns when the cluster was last recovered or restored on this machine, or the start of
// 1970.
func (m *Machine) Recovered() time.Time { return time.Unix(m.info.Recovered, 0) }

// Node returns the balancer.
func (m *Machine) Node() *controlplane.Node { return m.node }

// Generated reports whether this process has created the key file of the named site.
func (m *Machine) Generated(site string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.generated[site]
}

// state returns the local copy of the replicated state.
func (m *Machine) state() *ledger.State { return m.node.Store().State() }

// BeginStop notifies the leader that the machine is about to be closed, so that its routers get no new leases.
// They keep carrying visitors.
func (m *Machine) BeginStop() { m.beginStop() }

// AwaitStopNoted waits until the leader has confirmed what BeginStop has reported, or ctx is canceled.
func (m *Machine) AwaitStopNoted(ctx context.Context) {
	for _, f := range m.Frontends() {
		f.drivers.AwaitStopNoted(ctx)
	}
}

// Close stops the frontends and then the balancer, which first transfers the leadership. The caller
// must have closed the backends.
func (m *Machine) Close() (err error) {
	m.stop()
	m.upkeep.Wait()
	for _, f := range m.Frontends() {
		err = errors.Join(err, m.StopFrontend(f.Router))
	}
	if m.node != nil {
		err = errors.Join(err, m.node.Close())
	}
	if m.port != nil {
		m.port.close()
	}
	if m.mustDiscard {
		m.mustDiscard = false
		err = errors.Join(err, m.discardProvisional())
	}
	if m.lock != nil {
		err = errors.Join(err, m.lock.Close())
	}
	return err
}
