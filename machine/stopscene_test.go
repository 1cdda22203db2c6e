package machine_test

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/internal/sockets"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine"
	"github.com/onelease/onelease/operator/demo/simvisitor"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// A way starts a linked program, and returns the function that stops it.
type way func(s *scene, config onelease.Config) (stop func() error)

const loneMachine = "lone machine"

var ways = map[string]way{
	"Node.Close": func(_ *scene, config onelease.Config) func() error {
		return testkit.Must(onelease.Start(config)).Close
	},
	"onelease.Run": func(s *scene, config onelease.Config) func() error {
		return s.launch(func(ctx context.Context) error { return onelease.Run(ctx, config) })
	},
	loneMachine: func(s *scene, config onelease.Config) func() error {
		return s.runMachine(config, machine.Options{Address: "m1:7660", Name: "m1", OneAtATime: s.oneAtATime})
	},
	"first machine": func(s *scene, config onelease.Config) func() error {
		first, token := s.createCluster(config, false)
		s.addStandby("m2:7660", token)
		s.addStandby("m3:7660", token)
		return first.Close
	},
	"joined machine": func(s *scene, config onelease.Config) func() error {
		_, token := s.createCluster(s.newConfig(standbyService), true)
		s.addStandby("m2:7660", token)
		return s.runMachine(config, machine.Options{Address: "m3:7660", Token: token})
	},
}

var standbyService = backend.HTTP(0, nil)

// A scene is a program on a simulated network, in virtual time.
type scene struct {
	*testing.T
	way        string
	oneAtATime []string      // for a lone machine
	patience   time.Duration // of the program; 0 for the default
	network    *netsim.Network
	listeners  sync.Map // *memconn.Listener by address or path
	log        logtest.Buffer

	visitorsHost   *netsim.Machine
	visitorsRouter *router.Router

	node backend.Node // the program's
	stop func() error
}

// inEachWay runs test in a scene for each way.
func inEachWay(t *testing.T, test func(*scene)) { inWays(t, test, slices.Sorted(maps.Keys(ways))...) }

// inMainWays omits the ways that share most of their code with another.
func inMainWays(t *testing.T, test func(*scene)) {
	inWays(t, test, "Node.Close", loneMachine, "first machine")
}

func inWays(t *testing.T, test func(*scene), names ...string) {
	switches.SkipUnlessLong(t) // simulates whole machines
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(newScene(t, name)) })
		})
	}
}

func newScene(t *testing.T, way string) *scene {
	s := &scene{T: t, way: way}
	t.Cleanup(func() {
		time.Sleep(2 * time.Minute) // let all timeouts expire
		if t.Failed() {
			t.Logf("log:\n%s", &s.log)
		}
	})
	s.network = netsim.New(t, netsim.Config{Seed: 1, Routers: 100, Floodfills: 20, Reliable: true})
	s.visitorsHost = s.network.NewMachine()
	s.visitorsRouter = s.visitorsHost.Start()
	return s
}

// Listen and Dial provide the TCP and Unix sockets of all machines.
func (s *scene) Listen(address string) (net.Listener, error) {
	ln := memconn.Listen(address)
	s.listeners.Store(address, ln)
	return ln, nil
}

func (s *scene) Dial(ctx context.Context, address string) (net.Conn, error) {
	if ln, ok := s.listeners.Load(address); ok {
		return ln.(*memconn.Listener).Dial(ctx)
	}
	return nil, syscall.ECONNREFUSED
}

func (s *scene) newConfig(service backend.Service) onelease.Config {
	dir := s.TempDir()
	s.Cleanup(unixsock.Mount(dir, s))
	s.Cleanup(ramfile.Mount(dir, s.TempDir()))
	settings := &onelease.OwnRouter{Config: s.network.NewMachineBehindEdge(false).Config}
	return onelease.Config{
		Dir: dir, Routers: []onelease.Router{{Name: "a", Own: settings}}, Service: service,
		Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
	}
}

func (s *scene) launch(run func(context.Context) error) (stop func() error) {
	ctx, cancel := context.WithCancel(sockets.NewContext(s.Context(), s))
	result := make(chan error, 1)
	go func() { result <- run(ctx) }()
	return sync.OnceValue(func() error {
		cancel()
		return <-result
	})
}

func (s *scene) runMachine(config onelease.Config, options machine.Options) (stop func() error) {
	return s.launch(func(ctx context.Context) error { return machine.Run(ctx, config, options) })
}

func (s *scene) startMachine(config onelease.Config, options machine.Options) *machine.Machine {
	m := testkit.Must(machine.StartContext(sockets.NewContext(s.Context(), s), config, options))
	s.Cleanup(func() { m.Close() })
	return m
}

func (s *scene) createCluster(config onelease.Config, standby bool) (first *machine.Machine, token string) {
	first = s.startMachine(config, machine.Options{Address: "m1:7660", Standby: standby})
	ctx, cancel := context.WithTimeout(s.Context(), startTimeout)
	defer cancel()
	testkit.Check(s, first.Ready(ctx))
	return first, testkit.Must(first.Invite(ctx, 2))
}

func (s *scene) addStandby(address, token string) {
	s.startMachine(s.newConfig(standbyService), machine.Options{Address: address, Token: token, Standby: true})
}

const startTimeout = 5 * time.Minute

// start starts the program, and waits until visitors can reach it.
func (s *scene) start(service backend.Service) {
	started := make(chan backend.Node, 1)
	config := s.newConfig(backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		started <- node
		return service.Serve(ctx, node)
	}))
	config.Patience = s.patience
	s.stop = ways[s.way](s, config)
	s.Cleanup(func() { _ = s.stop() })
	select {
	case s.node = <-started:
	case <-time.After(startTimeout):
		s.Fatalf("the service has not started: %v", s.stop())
	}
	testkit.Within(s, startTimeout, "a LeaseSet", func() bool { return s.network.Lookup(s.node.Destination().Hash()) != nil })
	time.Sleep(30 * time.Second) // the other machines get their tunnels and votes
}

// visit returns a new visitor of the public profile, and its stream to the site.
func (s *scene) visit(seed uint64) (*simvisitor.Visitor, net.Conn) {
	config := simvisitor.Config{Tunnels: 1, Length: 1, Wire: netprofile.Public().NewWire(seed)}
	v := testkit.Must(simvisitor.Start(s.Context(), s.visitorsRouter, config))
	s.Cleanup(v.Close)
	ctx, cancel := context.WithTimeout(s.Context(), startTimeout)
	defer cancel()
	testkit.Check(s, v.Pool.Ready(ctx))
	conn, err := v.DialContext(ctx, "i2p", s.node.Destination().Base32())
	testkit.Check(s, err)
	testkit.Check(s, conn.SetDeadline(time.Now().Add(startTimeout)))
	return v, conn
}
