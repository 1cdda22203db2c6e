package node_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/stock/guest"
	"github.com/onelease/onelease/frontend/stock/guest/guesttest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
)

// TestHostingLookup checks that names and addresses are resolved without a Destination, by
// whichever router responds.
func TestHostingLookup(t *testing.T) {
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.JavaI2P} {
		t.Run(profile.Name, func(t *testing.T) {
			inHosting(t, embedded.Config{Profile: profile}, onelease.HostingConfig{}, func(w *hostingFixture) {
				d := w.open(onelease.Opening{Publish: true, Options: i2p.Mapping{"i2cp.leaseSetOption.0": "_web._tcp=0 7 80 site"}})
				w.untilPublished(d)
				dest := d.Keys().Destination
				w.network.SetName("site.i2p", dest.Hash())
				w.network.Router("member-1").Kill()
				w.network.Router("publisher").Freeze()
				for range 5 { // routers are tried in random order
					for _, name := range []string{"site.i2p", dest.Base32()} {
						began := time.Now()
						got, options, err := w.hosting.LookupOptions(w.t.Context(), name)
						if err != nil || got != dest || profile.I2CP.LooksUpOptions != (options["_web._tcp"] == "0 7 80 site") {
							t.Errorf("LookupOptions(%s) = %v, %v, %v; want the site, with its options if the router supports them", name, got.Base32(), options, err)
						}
						if took := time.Since(began); took > 4*time.Second {
							t.Errorf("lookup took %v, want at most 4s", took)
						}
					}
				}
				if got, err := w.hosting.Lookup(w.t.Context(), "site.i2p"); err != nil || got != dest {
					t.Errorf("Lookup(site.i2p) = %v, %v; want %v", got, err, dest)
				}
				if _, err := w.hosting.Lookup(w.t.Context(), "nobody.i2p"); !errors.Is(err, i2cp.ErrNotFound) {
					t.Errorf("Lookup of an unknown name = %v, want ErrNotFound", err)
				}
				w.hosting.Close()
				if _, err := w.hosting.Lookup(w.t.Context(), "site.i2p"); !errors.Is(err, net.ErrClosed) {
					t.Errorf("Lookup after Close = %v, want ErrClosed", err)
				}
			})
		})
	}
}

// TestHostingFindsQuirks checks that router compatibility is probed only once for each router, and
// that an outbound-only Destination stays unpublished.
func TestHostingFindsQuirks(t *testing.T) {
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
		t.Run(profile.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := embedded.Start(embedded.Config{Profile: profile})
				defer network.Close()
				routers := network.Routers()
				for i := range routers {
					routers[i].DontPublish = frontend.Auto
				}
				hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: routers, Logger: slog.New(slog.DiscardHandler)})
				if err != nil {
					t.Fatal(err)
				}
				defer hosting.Close()
				w := &hostingFixture{t: t, network: network, hosting: hosting}
				client, server := w.open(onelease.Opening{}), w.open(onelease.Opening{Publish: true})
				w.untilPublished(server)
				if _, ok := network.Lookup(client.Keys().Destination.Hash()); ok {
					t.Error("outbound-only Destination is in the netDB, want it unpublished")
				}
				began := time.Now()
				w.open(onelease.Opening{})
				if took := time.Since(began); took > 2*time.Second {
					t.Errorf("Open after the routers were probed took %v, want at most 2s", took)
				}
			})
		})
	}
}

// TestHostingSpreads checks that Destinations are distributed over the available routers.
func TestHostingSpreads(t *testing.T) {
	inHosting(t, embedded.Config{Members: 4}, onelease.HostingConfig{}, func(w *hostingFixture) {
		synctest.Wait() // wait until all routers are connected
		for range 6 {
			w.open(onelease.Opening{})
		}
		for _, r := range assembly.HostingOf(w.hosting).Routers() {
			if want := 3; r.Name != "publisher" && (r.Destinations != want || !r.Up) {
				t.Errorf("router = %+v, want up with %d Destinations", r, want)
			}
		}
		w.network.Router("member-1").Kill()
		w.network.Router("member-2").Kill()
		time.Sleep(3 * time.Second)
		for range 3 {
			w.open(onelease.Opening{})
		}
		for _, r := range assembly.HostingOf(w.hosting).Routers() {
			switch r.Name {
			case "member-1", "member-2":
				if r.Destinations != 3 || r.Up {
					t.Errorf("killed router = %+v, want down with 3 Destinations", r)
				}
			case "member-3", "member-4":
				if r.Destinations != 6 || !r.Up {
					t.Errorf("router = %+v, want up with 6 Destinations", r)
				}
			}
		}
	})
}

// TestHostingBothRoles checks that if every router both serves and publishes, a Destination is
// published from the start and can both accept and dial streams.
func TestHostingBothRoles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{})
		defer network.Close()
		routers := network.Routers()[:2]
		for i := range routers {
			routers[i].Publisher = true
		}
		hosting, err := onelease.NewHosting(onelease.HostingConfig{Routers: routers, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer hosting.Close()
		w := &hostingFixture{t: t, network: network, hosting: hosting}
		server, client := w.open(onelease.Opening{}), w.open(onelease.Opening{})
		serveEcho(t, server, 7)
		w.untilPublished(server)
		c := w.dial(client, server, 7)
		defer c.Close()
		if err := checkEcho(c, "hello\n"); err != nil {
			t.Fatal(err)
		}
	})
}

// TestHostingMemberAway checks that a Destination can be opened and published while one of its
// routers is down, and that it uses the router once it returns.
func TestHostingMemberAway(t *testing.T) {
	inHosting(t, embedded.Config{}, onelease.HostingConfig{}, func(w *hostingFixture) {
		down := w.network.Router("member-1")
		down.Kill()
		began := time.Now()
		d := w.open(onelease.Opening{Publish: true})
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("Open took %v, want at most 3s", took)
		}
		if ls := w.untilPublished(d); len(ls.Leases) != 2 {
			t.Errorf("LeaseSet has %d leases, want two from the running router", len(ls.Leases))
		}
		t.Logf("published after %v", time.Since(began))
		down.Restart()
		for deadline := time.Now().Add(3 * time.Minute); len(w.untilPublished(d).Leases) < 4; time.Sleep(time.Second) {
			if time.Now().After(deadline) {
				t.Fatalf("timed out waiting for leases of the restarted router\n%s", w.log.tail())
			}
		}
	})
}

// startProcesses starts a frontend process for each router of the network and returns a
// configuration for reaching them.
func startProcesses(network *embedded.Network, log *slog.Logger) (map[string]*guesttest.Process, onelease.HostingConfig) {
	processes, cfg := map[string]*guesttest.Process{}, onelease.HostingConfig{Logger: log}
	for _, r := range network.Routers() {
		server := guest.ServerConfig{Name: r.Name, Member: r.Member, Publisher: r.Publisher, Logger: log}
		p := guesttest.New(server, frontend.RouterConfig{Addr: r.Addr, Dial: r.Dial}, r.DontPublish)
		p.Start()
		processes[r.Name] = p
		cfg.Frontends = append(cfg.Frontends, onelease.RemoteFrontend{Name: r.Name, Dial: p.Dial, Member: r.Member, Publisher: r.Publisher})
	}
	return processes, cfg
}

// withoutPools runs test after emptying all sync.Pools. yamux shares timers between its sessions,
// and a timer from one synctest bubble must not be used in another.
func withoutPools(test func()) {
	for range 2 {
		runtime.GC()
	}
	test()
}

// TestHostingElsewhere checks Destinations whose frontends run in other processes, next to their
// routers. It kills and restarts each of two such processes in turn. Streams must survive, and
// nothing may be left behind at the end.
func TestHostingElsewhere(t *testing.T) {
	switches.SkipUnlessLong(t)
	withoutPools(func() { synctest.Test(t, hostElsewhere) })
}

func hostElsewhere(t *testing.T) {
	w := &hostingFixture{t: t, network: embedded.Start(embedded.Config{})}
	defer w.network.Close()
	log := slog.New(slog.NewTextHandler(&w.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	processes, cfg := startProcesses(w.network, log)
	for _, p := range processes {
		defer p.Kill()
	}
	var err error
	w.hosting, err = onelease.NewHosting(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer w.hosting.Close()
	hosted := []*onelease.Hosted{w.open(onelease.Opening{Publish: true}), w.open(onelease.Opening{}), w.open(onelease.Opening{Publish: true})}
	streams := w.openStreams(hosted)
	w.checkAllEcho(streams, "at the start")
	for _, name := range []string{"member-1", "member-2"} {
		time.Sleep(130 * time.Second) // younger sessions cannot be migrated
		processes[name].Kill()
		w.checkAllEcho(streams, name+" is killed")
		processes[name].Start()
		w.until("the tenants have reconnected", func() bool { return processes[name].Status().Guests == 3 })
	}
	w.checkCut(processes["member-1"], streams)
	for _, c := range streams {
		c.Close()
	}
	for _, d := range hosted {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	}
	for name, p := range processes {
		if n := p.Status().Guests; n != 0 {
			t.Errorf("%s has %d tenants after Close, want 0", name, n)
		}
	}
}

// openStreams opens streams in both directions between the Destinations and separate remotes. The
// remotes use their own routers, since otherwise a router failure would hit both ends of a stream.
// Each stream has its own remote, because a router accepts only one new session every 200 ms, so a
// shared remote would miss most of the session pings sent after a router failure.
func (w *hostingFixture) openStreams(hosted []*onelease.Hosted) (streams []net.Conn) {
	w.t.Helper()
	for _, d := range hosted {
		remote := w.network.Remote()
		ln, err := remote.Stack().Listen(7)
		if err != nil {
			w.t.Fatal(err)
		}
		go echoOn(ln)
		w.until("the remote is published", func() bool {
			_, published := w.network.Lookup(remote.Destination().Hash())
			return published && remote.Ready()
		})
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
		defer cancel()
		out, err := d.Host().DialContext(ctx, "i2p", remote.Destination().Base32()+":7")
		if err != nil {
			w.t.Fatalf("%v\n%s", err, w.log.tail())
		}
		streams = append(streams, out)
	}
	for _, d := range []*onelease.Hosted{hosted[0], hosted[2]} {
		serveEcho(w.t, d, 7)
		in, err := w.network.Remote().DialContext(w.t.Context(), "i2p", d.Keys().Destination.Base32()+":7")
		if err != nil {
			w.t.Fatalf("%v\n%s", err, w.log.tail())
		}
		streams = append(streams, in)
	}
	if dest, err := w.hosting.Lookup(w.t.Context(), hosted[0].Keys().Destination.Base32()); err != nil || dest.Hash() != hosted[0].Keys().Destination.Hash() {
		w.t.Errorf("Lookup = %v, %v; want the first Destination", dest, err)
	}
	return streams
}

// checkCut breaks the connection to p and checks that its frontends keep their sessions with the
// router.
func (w *hostingFixture) checkCut(p *guesttest.Process, streams []net.Conn) {
	w.t.Helper()
	before := p.Dials()
	time.Sleep(130 * time.Second)
	p.Cut()
	w.checkAllEcho(streams, "the connection is cut")
	time.Sleep(20 * time.Second) // longer than the grace period
	if after := p.Dials(); after != before {
		w.t.Errorf("%d new connections to the router after the cut, want 0", after-before)
	}
	if s := p.Status(); s.Guests != 3 || s.Lingering != 0 {
		w.t.Errorf("status after the cut = %+v, want 3 tenants and none lingering", s)
	}
}

// checkAllEcho sends a line on each stream and waits for all the echoes.
func (w *hostingFixture) checkAllEcho(streams []net.Conn, when string) {
	w.t.Helper()
	began := time.Now()
	answers := make(chan error)
	for _, c := range streams {
		go func() { answers <- checkEcho(c, when+"\n") }()
	}
	for range streams {
		if err := <-answers; err != nil {
			w.t.Errorf("%s: %v", when, err)
		}
	}
	if w.t.Failed() {
		w.t.Fatal(w.log.tail())
	}
	w.t.Logf("%s: all streams answered after %v", when, time.Since(began))
}

func (w *hostingFixture) until(what string, ok func() bool) {
	w.t.Helper()
	for began := time.Now(); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			w.t.Fatalf("timed out after a minute waiting until %s\n%s", what, w.log.tail())
		}
	}
}

// TestHostingFrontendsConfig checks that a configuration error names the invalid setting.
func TestHostingFrontendsConfig(t *testing.T) {
	valid := onelease.RemoteFrontend{Name: "router-1", Addr: "127.0.0.1:1", Member: true, Publisher: true}
	for want, change := range map[string]func(*onelease.HostingConfig){
		"no Addr":           func(c *onelease.HostingConfig) { c.Frontends[0].Addr = "" },
		"no TLS, and Dir":   func(*onelease.HostingConfig) {},
		"not the directory": func(c *onelease.HostingConfig) { c.Dir = t.TempDir() },
		"Dir requires": func(c *onelease.HostingConfig) {
			c.Dir, c.Frontends = t.TempDir(), nil
			c.Routers = []onelease.Router{{Name: "a", Member: true, Publisher: true}}
		},
		`two Routers are named "r`:  func(c *onelease.HostingConfig) { c.Frontends = slices.Repeat(c.Frontends, 2) },
		"neither Member nor Publis": func(c *onelease.HostingConfig) { c.Frontends[0].Member, c.Frontends[0].Publisher = false, false },
	} {
		cfg := onelease.HostingConfig{Frontends: []onelease.RemoteFrontend{valid}}
		change(&cfg)
		if _, err := onelease.NewHosting(cfg); !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("NewHosting = %v, want ErrConfig containing %q", err, want)
		}
	}
}

// TestHostingCrowd checks that many Destinations can dial one remote simultaneously, and lose their
// router simultaneously, although the remote accepts only one new session every 200 ms.
func TestHostingCrowd(t *testing.T) {
	switches.SkipUnlessLong(t)
	inHosting(t, embedded.Config{}, onelease.HostingConfig{}, func(w *hostingFixture) {
		remote := w.network.Remote()
		defer remote.Close()
		ln, err := remote.Stack().Listen(7)
		if err != nil {
			w.t.Fatal(err)
		}
		go echoOn(ln)
		var all []*onelease.Hosted
		for range 8 {
			all = append(all, w.open(onelease.Opening{}))
		}
		time.Sleep(20 * time.Second) // wait for the remote to be published
		streams := make([]net.Conn, len(all))
		took := concurrently(len(all), func(i int) error {
			ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
			defer cancel()
			var err error
			if streams[i], err = all[i].Host().DialContext(ctx, "i2p", fmt.Sprintf("%s:7", remote.Destination().Base32())); err != nil {
				return err
			}
			return checkEcho(streams[i], "hello\n")
		}, w.t)
		if w.t.Failed() {
			return
		}
		if slowest := slices.Max(took); slowest > 5*time.Second {
			w.t.Errorf("dials took %v, want at most 5s each", took)
		}
		time.Sleep(130 * time.Second) // younger sessions cannot be migrated
		for _, c := range streams {
			defer c.Close()
			if err := checkEcho(c, "before\n"); err != nil {
				w.t.Fatal(err)
			}
		}
		w.network.Router("member-1").Kill()
		took = concurrently(len(all), func(i int) error { return checkEcho(streams[i], "after\n") }, w.t)
		if slowest := slices.Max(took); slowest > 8*time.Second {
			w.t.Errorf("echoes after the router loss took %v, want at most 8s each", took)
		}
	})
}

// concurrently runs n concurrent calls of do and returns how long each took.
func concurrently(n int, do func(i int) error, t *testing.T) []time.Duration {
	t.Helper()
	took, began := make([]time.Duration, n), time.Now()
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() {
			if err := do(i); err != nil {
				t.Errorf("call %d: %v after %v", i, err, time.Since(began))
			}
			took[i] = time.Since(began).Round(time.Millisecond)
		})
	}
	group.Wait()
	return took
}
