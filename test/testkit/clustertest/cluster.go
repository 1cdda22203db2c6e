// Package clustertest runs whole clusters in one process, for tests: balancers, frontends and
// backends on a LAN with latency and faults, and Onelease routers in a private network. All
// connections are in memory, so a cluster works both in real time and on the virtual clock of
// testing/synctest.
//
//	network, c := clustertest.NewNetwork(t), clustertest.New(t, 3, nil)
//	c.AddFrontend("f1", clustertest.OnRouter(network.NewRouter()))
//	c.AddBackend("w1", nil)
package clustertest

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// Quiet discards all records.
var Quiet = slog.New(slog.DiscardHandler)

// Check panics if err is not nil. It is meant for errors during test setup.
func Check(err error) {
	if err != nil {
		panic(err)
	}
}

// Must returns v, or panics if err is not nil.
func Must[T any](v T, err error) T {
	Check(err)
	return v
}

// Await polls until done returns true, and returns how long that took. It fails the test after
// three minutes.
func Await(t testing.TB, what string, done func() bool) time.Duration {
	t.Helper()
	start := time.Now()
	for ; !done(); time.Sleep(200 * time.Millisecond) {
		if time.Since(start) > 3*time.Minute {
			t.Fatalf("timeout waiting for %s", what)
		}
	}
	return time.Since(start)
}

// A Cluster has balancers named b1, b2 and so on. Each node is a machine on the cluster's LAN. Its
// methods are not safe for concurrent use.
type Cluster struct {
	*controlplane.Local
	LAN  LAN
	Keys *i2p.Keys
	Log  *slog.Logger
	// Frontends and Backends hold the most recently started instance of each node, by name.
	Frontends map[string]*frontend.Frontend
	Backends  map[string]*assembly.Site

	t        testing.TB
	dir      string
	clocks   sync.Map // balancer name to clock offset (time.Duration)
	start    map[string]func()
	kill     map[string]func() // has an entry for each running node
	stopping sync.WaitGroup

	presets sync.Map // balancer name to raftstate.Preset; see SetPreset
}

// New starts a cluster with the given number of balancers. The log of all nodes is printed if the
// test fails.
func New(t testing.TB, balancers int, roundTrip func(a, b string) time.Duration) *Cluster {
	return NewWithPreset(t, balancers, raftstate.WAN(), roundTrip)
}

// NewWithPreset is like New, with another Raft timing than raftstate.WAN.
func NewWithPreset(t testing.TB, balancers int, preset raftstate.Preset, roundTrip func(a, b string) time.Duration) *Cluster {
	return newCluster(t, Must(i2p.GenerateKeys()), balancers, preset, roundTrip)
}

// NewWithKeys is like New, for a Destination with the given keys.
func NewWithKeys(t testing.TB, keys *i2p.Keys, balancers int, roundTrip func(a, b string) time.Duration) *Cluster {
	return newCluster(t, keys, balancers, raftstate.WAN(), roundTrip)
}

func newCluster(t testing.TB, keys *i2p.Keys, balancers int, preset raftstate.Preset, roundTrip func(a, b string) time.Duration) *Cluster {
	log := new(logtest.Buffer)
	c := &Cluster{
		t: t, dir: testkit.SocketDir(t), Keys: keys, Log: slog.New(slog.NewTextHandler(log, nil)),
		Frontends: map[string]*frontend.Frontend{}, Backends: map[string]*assembly.Site{}, start: map[string]func(){}, kill: map[string]func(){},
	}
	c.LAN.RoundTrip = roundTrip
	c.Local = Must(controlplane.StartLocal(t.Context(), controlplane.LocalConfig{
		Dir: c.dir, Balancers: balancers, Keys: c.Keys, Preset: preset, LookEvery: balancer.LookEvery, Logger: c.Log,
		Configure: c.configureBalancer,
	}))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("status: %v\nlog:\n%s", c.Status(), log)
		}
		c.LAN.Heal()
		for name := range c.kill {
			c.Kill(name)
		}
		c.stopping.Wait()
	})
	return c
}

func (c *Cluster) configureBalancer(name string, config *controlplane.Config) {
	dial := config.Dial
	c.LAN.Serve(name, func(ctx context.Context) (net.Conn, error) { return dial(ctx, name+":7660") })
	config.Now = func() time.Time {
		offset, _ := c.clocks.LoadOrStore(name, time.Duration(0))
		return time.Now().Add(offset.(time.Duration))
	}
	if preset, ok := c.presets.Load(name); ok {
		config.Preset = preset.(raftstate.Preset)
	}
	config.Dial = c.boot(name, func() { c.Node(name).Kill() })
	c.start[name] = func() { Check(c.Local.Restart(name)) }
}

// Node returns the balancer with the given name.
func (c *Cluster) Node(name string) *controlplane.Node {
	nodes := c.Nodes()
	return nodes[slices.IndexFunc(nodes, func(n *controlplane.Node) bool { return n.Name() == name })]
}

// boot registers a running node, and returns its dialer.
func (c *Cluster) boot(name string, stop func()) func(context.Context, string) (net.Conn, error) {
	alive, markDead := context.WithCancel(context.Background())
	c.kill[name] = func() {
		markDead()
		c.LAN.Cut(name)
		stop()
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(alive, cancel)()
		if alive.Err() != nil {
			return nil, net.ErrClosed
		}
		return c.LAN.Dial(ctx, name, address)
	}
}

// Kill stops a node as kill -9 would.
func (c *Cluster) Kill(name string) {
	if kill := c.kill[name]; kill != nil {
		delete(c.kill, name)
		kill()
	}
}

// Runs reports whether a node is running, that is, has not been killed.
func (c *Cluster) Runs(name string) bool { return c.kill[name] != nil }

// Revive starts a killed node again.
func (c *Cluster) Revive(name string) {
	if !c.Runs(name) {
		c.start[name]()
	}
}

// SetClock sets how far a balancer's clock is ahead. Call it only for a follower: a real clock step
// does not affect the monotonic clock, so the step takes effect only when the balancer next becomes
// the leader.
func (c *Cluster) SetClock(name string, offset time.Duration) { c.clocks.Store(name, offset) }

// SetPreset sets the Raft timing that a balancer has from its next start. The zero Preset is the
// default of a balancer.
func (c *Cluster) SetPreset(name string, preset raftstate.Preset) { c.presets.Store(name, preset) }

// Move restarts a balancer with another port. Its old one refuses connections.
func (c *Cluster) Move(name string, port int) {
	c.Kill(name)
	dir := c.BalancerDir(name)
	info := Must(nodedir.Read(dir))
	c.LAN.SetOpen(info.Address, false)
	info.Address = fmt.Sprint(name, ":", port)
	c.LAN.SetOpen(info.Address, true)
	Check(info.Write(dir))
	c.Revive(name)
}

// BalancerDir returns the directory of a balancer.
func (c *Cluster) BalancerDir(name string) string { return filepath.Join(c.dir, name) }

// Dir returns the directory of a frontend or backend. The first call joins the node to the cluster.
func (c *Cluster) Dir(role pki.Role, name string) string {
	Must(c.Join(context.Background(), role, name))
	return filepath.Join(c.dir, string(role)+"-"+name)
}

// ShortenCertificate replaces a node's certificate with one that is due for renewal.
func (c *Cluster) ShortenCertificate(dir string) {
	ca := Must(pki.LoadSealed(filepath.Join(c.dir, "b1"), ctlwire.Derive(c.Keys, "onelease: seal of the cluster's CA key, version 1")))
	old := Must(pki.Load(dir))
	cert := Must(ca.Issue(old.Identity(), old.Key().Public(), 24*time.Hour, time.Now()))
	Check(Must(pki.NewCredentials(old.Key(), cert, ca.CertPEM())).Replace(dir))
}

// OnRouter configures a frontend for an Onelease router.
func OnRouter(r *Router) func(*frontend.Config) {
	return func(config *frontend.Config) {
		config.Router.Own = &frontend.OwnConfig{Link: link.Share(r.Dial), Address: config.Name + ":7670", AllowShorterTunnels: true}
	}
}

// AddFrontend starts a frontend the way the onelease command does. Its address is NAME:7670.
func (c *Cluster) AddFrontend(name string, configure func(*frontend.Config)) {
	dir := c.Dir(pki.Frontend, name)
	c.start[name] = func() {
		creds := Must(pki.NewReloader(dir))
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		config := frontend.Config{
			Name: name, Dir: dir, AllDestinations: true, Logger: c.Log.With("node", name),
			SAM: []net.Listener{external{c.LAN.Listen(name)}}, SAMTLS: pki.DemandTLS(creds, []pki.Role{pki.Backend}),
			BackendName: func(cert *x509.Certificate) (string, error) {
				id, err := pki.IdentityOf(cert)
				return id.Name, err
			},
			Control: frontend.ControlConfig{Balancers: c.Addresses(), TLS: pki.ClientTLS(creds, pki.Balancer, ""), Dial: c.boot(name, func() {
				cancel()
				running.Wait()
			})},
		}
		if configure(&config); config.Router.Own == nil {
			config.Advertise = name + ":7670"
		}
		f := Must(frontend.New(config))
		c.Frontends[name] = f
		running.Go(func() {
			if Check(f.Run(ctx)); config.Router.Own != nil {
				config.Router.Own.Link.Close()
			}
		})
	}
	c.start[name]()
}

// An external listener reports a non-loopback address, so that a frontend requires TLS on it.
type external struct{ net.Listener }

func (external) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 7670} }

// AddBackend starts a backend that serves its own name as a page. configure may be nil.
func (c *Cluster) AddBackend(name string, configure func(*assembly.Spec)) {
	c.AddBackendOf(controlplane.FirstDestination, name, configure)
}

// AddDestination adds a Destination with new keys.
func (c *Cluster) AddDestination(name string) *i2p.Keys {
	keys, conn := Must(i2p.GenerateKeys()), Must(c.Operate(c.t.Context()))
	defer conn.Close()
	Must(conn.Add(c.t.Context(), name, keys))
	return keys
}

// AddBackendOf is like AddBackend, but adds the backend to the named Destination.
func (c *Cluster) AddBackendOf(destination, name string, configure func(*assembly.Spec)) {
	dir := Must(c.JoinBackend(context.Background(), destination, name))
	c.start[name] = func() {
		var running *assembly.Site
		dial := c.boot(name, func() { c.stopping.Go(func() { running.Close() }) })
		spec := assembly.Spec{
			Cluster:  &assembly.Cluster{Dir: dir, Balancers: c.Addresses(), Dial: dial},
			Backends: []assembly.Backend{{Service: Page(name)}}, Logger: c.Log.With("node", name), AllowShorterTunnels: true,
		}
		if configure != nil {
			configure(&spec)
		}
		running = Must(assembly.Start(spec))
		c.Backends[name] = running
	}
	c.start[name]()
}

// WithAccess configures a backend to reach the routers directly, as with access files. The routers
// become the machines r1, r2 and so on.
func (c *Cluster) WithAccess(routers ...*Router) func(*assembly.Spec) {
	return func(spec *assembly.Spec) {
		for i, r := range routers {
			name := fmt.Sprint("r", i+1)
			c.LAN.Serve(name, r.Dial)
			dial := func(ctx context.Context) (net.Conn, error) { return spec.Cluster.Dial(ctx, name) }
			spec.Routers = append(spec.Routers, assembly.Router{Name: name, Own: &assembly.OwnRouter{Dial: dial}})
		}
	}
}

// Status returns the leader's status, or nil.
func (c *Cluster) Status() *controlpb.Status {
	if leader := c.Leader(); leader != nil {
		return leader.Status().Working
	}
	return nil
}

// Router returns the leader's status of a router, or nil.
func (c *Cluster) Router(name string) *controlpb.FrontendStatus {
	for _, f := range c.Status().GetFrontends() {
		if f.GetName() == name {
			return f
		}
	}
	return nil
}

// Command sends an operator command to the leader, as in Command(c, (*controlplane.Conn).Drain,
// request).
func Command[Q, R any](c *Cluster, method func(*controlplane.Conn, context.Context, Q, ...grpc.CallOption) (R, error), request Q) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	conn, err := c.Operate(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = method(conn, ctx, request)
	return err
}
