package node_test

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/switches"
)

const (
	memberC = "c"
	// webOne and webTwo are backends.
	webOne = "web-1"
	webTwo = "web-2"
)

// startBackends starts a node with three serving routers and the given backends, which share one
// list of streams. It also adds the given number of visitors.
func (w *testNetwork) startBackends(remotes int, backends ...assembly.Backend) (s *streamRuns, stop func()) {
	w.t.Helper()
	s = &streamRuns{w: w}
	cfg := w.config()
	third := w.network.NewRouter(simnet.RouterConfig{Name: memberC, Profile: w.profile})
	cfg.Routers = append(cfg.Routers, onelease.Router{Name: memberC, Dial: third.DialI2CP, Member: true})
	for i := range cfg.Routers {
		cfg.Routers[i].DontPublish = quirkOf(w.profile)
	}
	for i := range backends {
		backends[i].Service = s.serviceFor(backends[i].Name)
	}
	stop = w.startSpec(cfg, func(spec *assembly.Spec) { spec.Backends = backends })
	w.untilPublished(memberA, memberB, memberC)
	for i := range remotes {
		w.addStreamRemote(w.profile, true, keysFor(w.t, i%2 == 0))
	}
	return s, stop
}

// keysFor generates keys for a visitor that is assigned to the first backend, or to the second if
// first is false, while both accept new streams.
func keysFor(t *testing.T, first bool) *i2p.Keys {
	t.Helper()
	one, two := affinity.Tag(webOne), affinity.Tag(webTwo)
	for {
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		key := affinity.SenderKey(keys.Destination.Hash())
		if first == (affinity.Score(key, one, 1) > affinity.Score(key, two, 1)) {
			return keys
		}
	}
}

// addEach starts one stream for each visitor, at staggered times.
func (s *streamRuns) addEach(chunks int, interval time.Duration) []*streamRun {
	before := len(s.all())
	for i, remote := range s.w.remotes {
		s.add(remote, i%3 == 1, visitorStagger*time.Duration(i), chunks, interval)
	}
	return s.all()[before:]
}

// untilServed waits until all of runs carry data.
func (s *streamRuns) untilServed(runs []*streamRun) {
	s.w.t.Helper()
	s.w.until(time.Minute, "all streams carry data", func() bool {
		for _, r := range runs {
			if r.numReads() == 0 {
				return false
			}
		}
		return true
	})
}

// servedBy returns those of runs that the named backend serves.
func servedBy(backend string, runs []*streamRun) (served []*streamRun) {
	for _, r := range runs {
		if r.server() == backend {
			served = append(served, r)
		}
	}
	return served
}

// longestStall returns the longest stall of any of runs since the given time.
func longestStall(runs []*streamRun, since time.Time) (stall time.Duration) {
	for _, r := range runs {
		stall = max(stall, r.longestStall(since))
	}
	return stall
}

// TestBackendKilled kills one of two backends under load. It checks that the other backend's
// streams are unaffected, that the killed backend's streams do not complete, and that new streams
// of all visitors are served within a second.
func TestBackendKilled(t *testing.T) {
	profiles := []simnet.Profile{simnet.I2PD258}
	if soak() {
		profiles = append(profiles, simnet.I2PD245)
	}
	for _, profile := range profiles {
		t.Run(profile.Name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, profile, func(w *testNetwork) {
				s, stop := w.startBackends(12, assembly.Backend{Name: webOne}, assembly.Backend{Name: webTwo})
				defer stop()
				runs := s.addEach(300, 200*time.Millisecond)
				time.Sleep(20 * time.Second)
				s.untilServed(runs)
				own, others := servedBy(webOne, runs), servedBy(webTwo, runs)
				if len(own) != len(runs)/2 || len(others) != len(runs)/2 {
					t.Fatalf("backends serve %d and %d streams, want an even split", len(own), len(others))
				}
				baseline := longestStall(others, time.Now().Add(-10*time.Second))
				lost := time.Now()
				w.site.KillBackend(webOne)
				newer := s.addEach(1, 0)
				time.Sleep(20 * time.Second) // after this, some streams start to close, which is slow
				stall := longestStall(others, lost)
				s.w.until(2*time.Minute, "the other backend's streams have finished", func() bool { return allDone(others) && allDone(newer) })
				t.Logf("%d streams lost; the other %d stalled for %v (%v before the kill); new streams waited %v",
					len(own), len(others), stall, baseline, longestWait(newer))
				if stall > baseline+100*time.Millisecond {
					t.Errorf("stall on the other backend = %v, want at most 100ms more than the %v before the kill", stall, baseline)
				}
				for _, r := range newer {
					if waited, ok := r.timeToFirstData(); r.server() != webTwo || !ok || waited > time.Second {
						t.Errorf("new stream served by %q after %v, want %q within 1s", r.server(), waited, webTwo)
					}
				}
				if anyDone(own) {
					t.Error("a stream of the killed backend completed, want none to")
				}
				if lost := w.orphanedCount(); lost == 0 {
					t.Error("orphaned packets = 0, want some for the killed backend")
				}
			})
		})
	}
}

func longestWait(runs []*streamRun) (longest time.Duration) {
	for _, r := range runs {
		waited, _ := r.timeToFirstData()
		longest = max(longest, waited)
	}
	return longest
}

func allDone(runs []*streamRun) bool {
	for _, r := range runs {
		if done, _, _ := r.state(); !done {
			return false
		}
	}
	return true
}

func anyDone(runs []*streamRun) bool {
	for _, r := range runs {
		if done, _, _ := r.state(); done {
			return true
		}
	}
	return false
}

func (w *testNetwork) orphanedCount() (n uint64) {
	for _, name := range []string{memberA, memberB, memberC} {
		n += w.site.Frontend(name).Status().Orphaned
	}
	return n
}

// TestBackendDrained checks that a draining backend finishes its streams, that the other backend
// gets the new ones, and that Drain returns when no streams remain.
func TestBackendDrained(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *testNetwork) {
		s, stop := w.startBackends(8, assembly.Backend{Name: webOne}, assembly.Backend{Name: webTwo})
		defer stop()
		runs := s.addEach(200, 200*time.Millisecond)
		time.Sleep(10 * time.Second)
		s.untilServed(runs)
		host := w.site.Backend(webOne)
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		if err := host.Drain(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Drain with %d open streams = %v, want DeadlineExceeded", len(servedBy(webOne, runs)), err)
		}
		cancel()
		newer := s.addEach(20, 100*time.Millisecond)
		if err := host.Drain(w.ctx); err != nil {
			t.Fatal(err)
		}
		if left := host.Stats().Streams.Open; left != 0 || !allDone(servedBy(webOne, runs)) {
			t.Errorf("after Drain: %d streams open, want 0 and all streams complete", left)
		}
		s.finish(2 * time.Minute)
		if n := len(servedBy(webTwo, newer)); n != len(newer) {
			t.Errorf("%d of %d new streams went to the other backend, want all", n, len(newer))
		}
		host.SetWeight(1)
		afterDrain := s.addEach(1, 0)
		s.finish(time.Minute)
		if n := len(servedBy(webOne, afterDrain)); n != len(afterDrain)/2 {
			t.Errorf("of %d streams after the drain, %d went to the restored backend, want half", len(afterDrain), n)
		}
	})
}

// TestStandbyBackend checks that a standby backend serves only while no primary backend does.
func TestStandbyBackend(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *testNetwork) {
		s, stop := w.startBackends(6, assembly.Backend{Name: webOne}, assembly.Backend{Name: webTwo, Standby: true})
		defer stop()
		for _, step := range []struct {
			wantBackend string
			before      func()
		}{
			{webOne, func() {}},
			{webTwo, func() { w.site.KillBackend(webOne) }},
			{webOne, func() {
				if err := w.site.AddBackend(assembly.Backend{Name: webOne, Service: s.serviceFor(webOne)}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}},
		} {
			step.before()
			runs := s.addEach(3, 100*time.Millisecond)
			s.finish(time.Minute)
			if n := len(servedBy(step.wantBackend, runs)); n != len(runs) {
				t.Errorf("%s served %d of %d streams, want all", step.wantBackend, n, len(runs))
			}
		}
	})
}

// TestRouterLostUnderTwoBackends kills, freezes or drains a router whose visitors have streams on
// both backends. Both backends must migrate each visitor to the same router, or they would keep
// undoing each other's migrations. The second backend may have first seen the visitors just before.
// It then considers their sessions too young to migrate, and must learn that the first backend has
// migrated them. TestStreamsSurvive covers every fault on both router versions, so without soak
// this test runs each fault only once.
func TestRouterLostUnderTwoBackends(t *testing.T) {
	switches.SkipUnlessLong(t)
	for _, test := range []struct {
		name     string
		short    string        // name suffix of the variant that runs without soak
		maxStall time.Duration // longest acceptable stall
		fault    func(w *testNetwork)
	}{
		{"kill", " late i2pd 2.45.1", time.Second, func(w *testNetwork) { w.network.Router(memberA).Kill() }},
		{"hang", " i2pd 2.58", 3 * time.Second, func(w *testNetwork) { w.network.Router(memberA).Freeze() }},
		{"drain", " late i2pd 2.58", time.Second, func(w *testNetwork) {
			if err := w.site.Drain(memberA, true); err != nil {
				w.t.Fatal(err)
			}
		}},
	} {
		for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
			for late, before := range map[string]time.Duration{"": 130 * time.Second, " late": 5 * time.Second} {
				suffix := late + " " + profile.Name
				if !soak() && suffix != test.short {
					continue
				}
				t.Run(test.name+suffix, func(t *testing.T) {
					inWorld(t, simnet.Config{Seed: 1}, profile, func(w *testNetwork) {
						w.loseRouterUnderTwo(before, test.maxStall, test.fault)
					})
				})
			}
		}
	}
}

// loseRouterUnderTwo starts streams on both backends and then injects the fault. The second
// backend's streams start the given time before the fault.
func (w *testNetwork) loseRouterUnderTwo(before, maxStall time.Duration, fault func(*testNetwork)) {
	w.t.Helper()
	const sessionAge = 136 * time.Second // at the time of the fault
	s, stop := w.startBackends(6, assembly.Backend{Name: webOne})
	defer stop()
	const interval, tail = 400 * time.Millisecond, 20 * time.Second // time between chunks, and how long streams outlast the fault
	older := s.addEach(int((sessionAge+tail)/interval), interval)
	time.Sleep(5 * time.Second)
	if err := w.site.AddBackend(assembly.Backend{Name: webTwo, Service: s.serviceFor(webTwo)}); err != nil {
		w.t.Fatal(err)
	}
	time.Sleep(sessionAge - before - 5*time.Second)
	newer := s.addEach(int((before+tail)/interval), interval)
	time.Sleep(before)
	if w.remotesOf(memberA) == 0 {
		w.t.Fatal("no visitor uses the router that is about to fail")
	}
	if n := len(servedBy(webTwo, newer)); n != len(newer)/2 || len(servedBy(webOne, older)) != len(older) {
		w.t.Fatalf("second backend serves %d of %d newer streams, want half, with all older streams on the first", n, len(newer))
	}
	lost := time.Now()
	fault(w)
	s.finish(6 * time.Minute)
	w.t.Logf("stalls %v", s.longestStalls(lost))
	if stall := longestStall(s.all(), lost); stall > maxStall {
		w.t.Errorf("longest stall = %v, want at most %v", stall, maxStall)
	}
}

// A site is a Destination whose parts run separately: balancers, frontends, and a backend that
// holds no master key.
type site struct {
	w         *testNetwork
	dir       string
	balancers *controlplane.Local
	sam       map[string]*memconn.Listener // by address
	stops     []func()
}

// startSite starts three balancers, a frontend for each router, and the backend.
func (w *testNetwork) startSite(service backend.Service) *site {
	w.t.Helper()
	dir, log := w.t.TempDir(), w.logger()
	balancers, err := controlplane.StartLocal(w.ctx, controlplane.LocalConfig{Dir: dir, Balancers: 3, Keys: w.keys, Logger: log})
	if err != nil {
		w.t.Fatal(err)
	}
	s := &site{w: w, dir: dir, balancers: balancers, sam: map[string]*memconn.Listener{}}
	s.startFrontend("127.0.0.1:1", frontend.Config{Name: memberA, Member: true, Logger: log})
	s.startFrontend("127.0.0.1:2", frontend.Config{Name: memberB, Member: true, Logger: log})
	s.startFrontend("", frontend.Config{Name: publish, Publisher: true, Logger: log})
	s.startBackend("web", service)
	return s
}

// startBackend starts a backend with a certificate for the given name.
func (s *site) startBackend(name string, service backend.Service) *onelease.Node {
	s.w.t.Helper()
	if _, err := s.balancers.Join(s.w.ctx, pki.Backend, name); err != nil {
		s.w.t.Fatal(err)
	}
	s.stops = append(s.stops, s.w.start(onelease.Config{
		Cluster:   &onelease.Cluster{Dir: filepath.Join(s.dir, "backend-"+name), Balancers: s.balancers.Addresses(), Dial: s.dial},
		Frontends: []string{"127.0.0.1:1", "127.0.0.1:2"},
		Service:   service,
		Logger:    s.w.logger(),
	}))
	return s.w.node
}

// startFrontend runs a frontend for the router of the same name. It accepts backends at addr.
func (s *site) startFrontend(addr string, cfg frontend.Config) {
	s.w.t.Helper()
	creds, err := s.balancers.Join(s.w.ctx, pki.Frontend, cfg.Name)
	if err != nil {
		s.w.t.Fatal(err)
	}
	cfg.Router.Dial, cfg.DontPublish = s.w.network.Router(cfg.Name).DialI2CP, quirkOf(s.w.profile)
	cfg.Control = frontend.ControlConfig{
		Balancers: s.balancers.Addresses(), Dial: s.balancers.Dial, TLS: pki.ClientTLS(creds, pki.Balancer, ""),
	}
	if addr != "" {
		s.sam[addr] = memconn.Listen(addr)
		cfg.SAM = []net.Listener{s.sam[addr]}
	}
	f, err := frontend.New(cfg)
	if err != nil {
		s.w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(s.w.ctx)
	var running sync.WaitGroup
	running.Go(func() {
		if err := f.Run(ctx); err != nil {
			s.w.t.Error(err)
		}
	})
	s.stops = append(s.stops, func() {
		cancel()
		running.Wait()
	})
}

// dial connects to balancers and frontends.
func (s *site) dial(ctx context.Context, addr string) (net.Conn, error) {
	if ln := s.sam[addr]; ln != nil {
		return ln.Dial(ctx)
	}
	return s.balancers.Dial(ctx, addr)
}

// untilListed waits until the netDB lists all tunnels of both serving routers.
func (s *site) untilListed() {
	s.w.t.Helper()
	s.w.until(2*time.Minute, "all tunnels are in the netDB", func() bool {
		ls := s.w.leaseSet()
		return ls != nil && len(ls.Leases) == 6
	})
}

// stop stops the backend first and the balancers last.
func (s *site) stop() {
	for i := range s.stops {
		s.stops[len(s.stops)-1-i]()
	}
	if err := s.balancers.Close(); err != nil {
		s.w.t.Error(err)
	}
}

// TestBackendWithoutKey checks that a backend serves streams with a delegation from the leader, and
// that the streams survive the leader's failure.
func TestBackendWithoutKey(t *testing.T) {
	switches.SkipUnlessLong(t)
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *testNetwork) {
		runs := &streamRuns{w: w}
		s := w.startSite(runs)
		defer s.stop()
		s.untilListed()
		w.addStreamRemotes(3, w.profile, true)
		for i, remote := range w.remotes {
			runs.add(remote, i%2 == 1, visitorStagger*time.Duration(i), 300, 200*time.Millisecond)
		}
		time.Sleep(20 * time.Second)
		w.until(time.Minute, "a balancer is the leader", func() bool { return s.balancers.Leader() != nil })
		s.balancers.Leader().Kill()
		runs.finish(5 * time.Minute)
		if stats := w.site.Host().Stats(); stats.SignsUntil.IsZero() || time.Until(stats.SignsUntil) > 25*time.Hour {
			t.Errorf("SignsUntil = %v, want a delegation valid for about a day", stats.SignsUntil)
		}
	})
}

// TestTwoBackendsOfACluster checks that independent backends divide visitors according to the names
// in their certificates, and that each signs with its own key.
func TestTwoBackendsOfACluster(t *testing.T) {
	switches.SkipUnlessLong(t)
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *testNetwork) {
		runs := &streamRuns{w: w}
		s := w.startSite(runs.serviceFor(webOne))
		defer s.stop()
		first := w.site.Host() // its name, "web", differs from its service's
		second := s.startBackend(webTwo, runs.serviceFor(webTwo)).Host()
		s.untilListed()
		w.until(time.Minute, "both backends accept streams", func() bool { return first.Stats().Weight == 1 && second.Stats().Weight == 1 })
		one, two := affinity.Tag("web"), affinity.Tag(webTwo)
		w.addStreamRemotes(8, w.profile, true)
		for i, remote := range w.remotes {
			runs.add(remote, i%2 == 1, visitorStagger*time.Duration(i), 20, 100*time.Millisecond)
		}
		runs.finish(2 * time.Minute)
		for i, r := range runs.all() {
			key := affinity.SenderKey(r.remote.Destination().Hash())
			want := webOne
			if affinity.Score(key, two, 1) > affinity.Score(key, one, 1) {
				want = webTwo
			}
			if r.server() != want {
				t.Errorf("stream %d was served by %q, want %q", i, r.server(), want)
			}
		}
		if name := first.Stats().Name; name != "web" {
			t.Errorf("first backend's name = %q, want web", name)
		}
	})
}
