package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
)

// The number of balancers in a world, and the names of its other nodes.
const (
	balancers   = 3
	publisher   = "publisher"
	operator    = "operator"
	backendName = "service"
)

// A world is a service on an embedded network, with its balancers in separate processes, and the
// history of its events.
type world struct {
	t         *testing.T
	members   int
	dir       string
	keys      *i2p.Keys
	history   *history
	balancers []*process
	network   *simnet.Network
	node      *onelease.Node
	traffic   *traffic
}

// newWorld starts a service with three balancers and the given number of serving routers. It waits
// until the LeaseSet in the netDB lists all of them.
func newWorld(t *testing.T, g testNetwork, members int) *world {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	w := &world{t: t, members: members, dir: t.TempDir(), keys: keys, history: newHistory(keys.Destination.Hash())}
	t.Cleanup(w.showLogs)
	identity := w.writeIdentity()
	for i := range balancers {
		name := fmt.Sprintf("b%d", i+1)
		w.balancers = append(w.balancers, &process{
			t: t, number: i, name: name, network: g,
			cfg: nodeConfig{Dir: w.dirOf(name), Identity: identity},
		})
	}
	w.formCluster(identity)
	w.serve()
	return w
}

// writeIdentity writes an age identity file and returns its path. Unlike a passphrase, an identity
// decrypts the keys quickly.
func (w *world) writeIdentity() string {
	const identity = "AGE-SECRET-KEY-184JMZMVQH3E6U0PSL869004Y3U2NYV7R30EU99CSEDNPH02YUVFSZW44VU\n"
	path := filepath.Join(w.dir, "identity")
	if err := os.WriteFile(path, []byte(identity), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return path
}

func (w *world) dirOf(name string) string { return filepath.Join(w.dir, name) }

// serve starts the network, the frontends and the backend.
func (w *world) serve() {
	w.t.Helper()
	w.network = simnet.New(simnet.Config{
		Seed:    1,
		Tunnels: simnet.TunnelTimes{First: 200 * time.Millisecond, Rest: 2 * time.Second},
		Observe: w.history.observe,
		Logger:  slog.New(slog.DiscardHandler),
	})
	w.t.Cleanup(w.network.Close)
	cfg := onelease.Config{
		Cluster: &onelease.Cluster{Dir: w.dirOf(backendName), Balancers: w.addresses()},
		Service: echoService{},
		Logger:  slog.New(offerRecorder{Handler: w.logHandler(), history: w.history}),
	}
	for _, name := range w.frontendNames() {
		cfg.Routers = append(cfg.Routers, w.addRouter(name, name != publisher))
	}
	w.join(pki.Backend, backendName)
	node, err := onelease.Start(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.node = node
	w.t.Cleanup(func() {
		if err := assembly.IgnoreCuts(node.Close()); err != nil {
			w.t.Errorf("Close: %v", err)
		}
	})
	w.until(time.Minute, "the netDB lists the tunnels of all serving routers", w.published)
}

// addRouter adds a router to the network and joins a frontend for it to the cluster.
func (w *world) addRouter(name string, member bool) onelease.Router {
	w.t.Helper()
	r := w.network.NewRouter(simnet.RouterConfig{Name: name, Profile: simnet.I2PD245})
	w.join(pki.Frontend, name)
	return onelease.Router{Name: name, Dial: r.DialI2CP, Member: member, Publisher: !member, Dir: w.dirOf(name)}
}

// frontendNames returns the names of all frontends, which are also the names of their routers.
func (w *world) frontendNames() (names []string) {
	for i := range w.members {
		names = append(names, fmt.Sprintf("m%d", i+1))
	}
	return append(names, publisher)
}

// published reports whether the netDB lists every tunnel of the serving routers. A router may have
// fewer tunnels than configured because, like i2pd, it does not request another LeaseSet while one
// request is outstanding.
func (w *world) published() bool {
	raw, ok := w.network.Lookup(w.keys.Destination.Hash())
	if !ok {
		return false
	}
	ls, _, err := i2p.ParseLeaseSet2(raw)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, name := range w.frontendNames() {
		pool := assembly.SiteOf(w.node).Frontend(name).Status().Pool
		if name != publisher && (len(pool) == 0 || !listsAll(ls, pool)) {
			return false
		}
	}
	return true
}

func listsAll(ls *i2p.LeaseSet2, pool []i2p.Lease) bool {
	for _, own := range pool {
		if !slices.ContainsFunc(ls.Leases, own.SameTunnel) {
			return false
		}
	}
	return true
}

func (w *world) logHandler() slog.Handler {
	file, err := os.Create(filepath.Join(w.dir, "service.log"))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { file.Close() })
	return slog.NewTextHandler(file, nil)
}

// showLogs prints the tail of each log if the test has failed.
func (w *world) showLogs() {
	if !w.t.Failed() {
		return
	}
	for _, p := range w.balancers {
		w.t.Log(p.logTail())
	}
	if b, err := os.ReadFile(filepath.Join(w.dir, "service.log")); err == nil {
		w.t.Logf("--- service.log\n%s", b[max(0, len(b)-6000):])
	}
}

// until waits until ok returns true and returns the time that took. It polls, because the events
// happen in other processes.
func (w *world) until(timeout time.Duration, what string, ok func() bool) time.Duration {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond) // frequent queries would take CPU time from the balancers
	defer tick.Stop()
	for began := time.Now(); ; {
		if ok() {
			return time.Since(began)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			w.t.Fatalf("timed out after %v waiting until %s", timeout, what)
		}
	}
}

// forEachBalancer calls do for all balancers concurrently.
func (w *world) forEachBalancer(do func(*process)) {
	var group sync.WaitGroup
	for _, p := range w.balancers {
		group.Go(func() { do(p) })
	}
	group.Wait()
}
