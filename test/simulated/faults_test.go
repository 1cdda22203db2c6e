package simulated

import (
	"encoding/json"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// smallNetwork configures a network that is cheap to create. Most tunnel builds succeed in it, so
// that time limits measure the router's reaction instead of random build failures.
var smallNetwork = netsim.Config{Seed: 5, Routers: 3000, Floodfills: 400, BuildSuccess: 1}

var (
	oldAddress  = netip.MustParseAddr("91.1.1.2")
	newAddress  = netip.MustParseAddr("91.1.1.3")
	ipv6Address = netip.MustParseAddr("2a00:1::2")
)

// A routerMachine is a machine with its router, site and log.
type routerMachine struct {
	*netsim.Machine
	t      *testing.T
	n      *netsim.Network
	router *router.Router
	site   *netsim.Site

	mu  sync.Mutex
	log strings.Builder
}

func newRouterMachine(t *testing.T, n *netsim.Network) *routerMachine {
	h := &routerMachine{Machine: n.NewMachine(), t: t, n: n}
	h.SetAddress(oldAddress)
	h.Config.Log = slog.New(slog.NewMultiHandler(slog.NewTextHandler(h, nil), h.Config.Log.Handler()))
	return h
}

func (h *routerMachine) Write(b []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.log.Write(b)
}

func (h *routerMachine) logCount(text string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.Count(h.log.String(), text)
}

func (h *routerMachine) check(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *routerMachine) start() {
	h.router = h.Start()
	h.site = h.n.NewSite(h.router)
}

// warmUp starts the router and lets it find good peers.
func (h *routerMachine) warmUp() {
	h.router, h.site = startSite(h.t, h.n, h.Machine)
	time.Sleep(3 * time.Minute)
}

// simulateEarlierRun starts and closes a router, so that its directory holds saved state.
func (h *routerMachine) simulateEarlierRun() {
	r := h.Start()
	r.NewPool(tunnel.PoolConfig{})
	time.Sleep(3 * time.Minute)
	h.check(r.Close())
}

func (h *routerMachine) path(name string) string { return filepath.Join(h.Config.Dir, name) }

// wantProblem checks that the first problem in the status has the given kind and text, and that the
// log contains the text.
func (h *routerMachine) wantProblem(kind router.ProblemKind, text string) {
	h.t.Helper()
	problems := h.router.Status().Problems
	if len(problems) == 0 || problems[0].Kind != kind || !strings.Contains(problems[0].Text, text) || h.logCount(text) == 0 {
		h.t.Errorf("problems %v, logged %d times; want %s with %q first", problems, h.logCount(text), kind, text)
	}
}

func (h *routerMachine) wantNoLeases() {
	h.t.Helper()
	if leases := h.site.Drivers[0].Status().Leases; len(leases) > 0 {
		h.t.Errorf("%d leases are still reported, want 0", len(leases))
	}
}

func wrongClockAtBoot(offset time.Duration, text string) func(*routerMachine) {
	return func(h *routerMachine) {
		h.simulateEarlierRun()
		h.Config.Network.Reseed = nil // the saved netDB must survive
		h.SetClock(offset)
		h.start()
		time.Sleep(12 * time.Minute)
		if text != "" {
			h.wantProblem(router.ProblemClock, text)
		}
		h.SetClock(0)
	}
}

func switchedOff(d time.Duration) func(*routerMachine) {
	return func(h *routerMachine) {
		h.simulateEarlierRun()
		time.Sleep(d)
		h.start()
	}
}

func unplugged(d time.Duration) func(*routerMachine) {
	return func(h *routerMachine) {
		h.warmUp()
		h.SetUnplugged(true)
		time.Sleep(30 * time.Second)
		h.wantNoLeases()
		h.wantProblem(router.ProblemOffline, "network connection")
		time.Sleep(d - 30*time.Second)
		h.SetUnplugged(false)
	}
}

// faults lists the machine faults. Each run function injects a fault and returns as soon as its
// cause is removed. A visitor must be served within limit after that.
var faults = []struct {
	name  string
	limit time.Duration
	run   func(*routerMachine)
}{
	{"first start", time.Minute, (*routerMachine).start},
	{"seeds 90 hours old", time.Minute, func(h *routerMachine) {
		h.n.SetSeedAge(90 * time.Hour)
		h.start()
	}},
	{"network late at first start", time.Minute, func(h *routerMachine) {
		h.SetAddress(netip.Addr{})
		h.start()
		time.Sleep(20 * time.Minute)
		h.wantProblem(router.ProblemSeeds, "reseeding failed")
		h.SetAddress(oldAddress)
	}},
	{"network 10 s late", time.Minute, func(h *routerMachine) {
		h.simulateEarlierRun()
		h.SetAddress(netip.Addr{})
		h.start()
		time.Sleep(10 * time.Second)
		h.SetAddress(oldAddress)
	}},
	{"unplugged for 40 s", time.Minute, unplugged(40 * time.Second)},
	{"unplugged for 100 minutes", time.Minute, unplugged(100 * time.Minute)},
	{"clock a day behind at boot", time.Minute, wrongClockAtBoot(-day, "24h0m0s behind")},
	{"clock 2 hours ahead at boot", time.Minute, wrongClockAtBoot(2*time.Hour, "2h0m0s ahead")},
	{"clock a year ahead at boot", time.Minute, wrongClockAtBoot(365*day, "")},
	{"clock stepped and corrected", time.Minute, func(h *routerMachine) {
		h.warmUp()
		h.SetClock(3 * time.Hour)
		time.Sleep(time.Minute)
		h.wantNoLeases()
		h.wantProblem(router.ProblemClock, "3h0m0s ahead")
		h.SetClock(0)
	}},
	{"address changed", 150 * time.Second, func(h *routerMachine) {
		h.warmUp()
		h.SetAddress(newAddress)
	}},
	{"published address lost and regained", time.Minute, func(h *routerMachine) {
		h.Config.Addresses = []netip.AddrPort{netip.AddrPortFrom(oldAddress, 23456)}
		h.Config.Listen = []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:23456")}
		h.warmUp()
		h.SetAddress(newAddress)
		time.Sleep(time.Minute)
		h.wantNoLeases()
		h.wantProblem(router.ProblemAddress, "91.1.1.2:23456")
		h.SetAddress(oldAddress)
	}},
	{"IPv6 only", time.Minute, func(h *routerMachine) {
		h.SetAddress(ipv6Address)
		h.start()
	}},
	{"IPv4 replaced by IPv6", 150 * time.Second, func(h *routerMachine) {
		h.warmUp()
		h.SetAddress(ipv6Address)
	}},
	{"off for a night", time.Minute, switchedOff(10 * time.Hour)},
	{"off for three weeks", time.Minute, switchedOff(21 * day)},
	{"caches truncated", time.Minute, func(h *routerMachine) {
		h.simulateEarlierRun()
		h.check(os.Truncate(h.path("netdb"), 3000))
		h.check(os.Truncate(h.path("peers.json"), 0))
		h.start()
	}},
}

// TestMachineFaults checks that new visitors are served soon after a machine fault is over, without
// a restart.
func TestMachineFaults(t *testing.T) {
	for _, fault := range faults {
		t.Run(fault.name, func(t *testing.T) {
			simulate(t, smallNetwork, func(t *testing.T, n *netsim.Network) {
				h := newRouterMachine(t, n)
				fault.run(h)
				t.Logf("served after %v", waitServed(t, h.site, fault.limit))
				time.Sleep(30 * time.Second)
				if problems := h.router.Status().Problems; len(problems) > 0 {
					t.Errorf("problems after recovery = %v, want none", problems)
				}
				if h.logCount(`"joining a private I2P network" id=99`) == 0 || h.logCount("level=WARN") > 10 {
					t.Errorf("log has %d warnings, want at most 10, and a line with the network ID", h.logCount("level=WARN"))
				}
			})
		})
	}
}

// TestSoakRecoveryTimes runs the same faults at the public network's build success rate, where the
// recovery time depends on luck.
func TestSoakRecoveryTimes(t *testing.T) {
	if !soak {
		t.Skip("set ONELEASE_SOAK=1")
	}
	for _, fault := range faults {
		t.Run(fault.name, func(t *testing.T) {
			var times []time.Duration
			var withinLimit ratio
			for seed := range uint64(10) {
				c := smallNetwork
				c.Seed, c.BuildSuccess = seed, 0.25
				simulate(t, c, func(t *testing.T, n *netsim.Network) {
					h := newRouterMachine(t, n)
					fault.run(h)
					took := waitServed(t, h.site, 5*time.Minute)
					times = append(times, took)
					withinLimit.add(took <= fault.limit)
				})
			}
			t.Logf("median %v, maximum %v, within %v: %v", percentile(times, 50), slices.Max(times), fault.limit, withinLimit)
			if percentile(times, 50) > fault.limit {
				t.Errorf("median recovery time = %v, want at most %v", percentile(times, 50), fault.limit)
			}
		})
	}
}

// TestOutageBlamesNobody checks that a local outage does not affect the peers' profiles, whether
// the network returns or the router stops first.
func TestOutageBlamesNobody(t *testing.T) {
	for _, recovers := range []bool{false, true} {
		simulate(t, smallNetwork, func(t *testing.T, n *netsim.Network) {
			h := newRouterMachine(t, n)
			h.warmUp()
			outageStart := time.Now()
			h.SetAddress(netip.Addr{})
			time.Sleep(5 * time.Minute)
			outageEnd := time.Now()
			if failed := h.router.Status().Builds.NoConnection; failed < 50 {
				t.Fatalf("%d connections failed, want at least 50", failed)
			}
			if recovers {
				h.SetAddress(oldAddress)
				waitServed(t, h.site, time.Minute)
			}
			h.check(h.router.Close())
			var saved struct {
				Profiles map[string]struct{ Unreachable, Silent time.Time }
			}
			b, err := os.ReadFile(h.path("peers.json"))
			h.check(err)
			h.check(json.Unmarshal(b, &saved))
			if len(saved.Profiles) == 0 {
				t.Error("no profile was saved")
			}
			for _, p := range saved.Profiles {
				if (p.Unreachable.After(outageStart) && p.Unreachable.Before(outageEnd)) || (p.Silent.After(outageStart) && p.Silent.Before(outageEnd)) {
					t.Fatalf("a peer is penalized for the outage from %v to %v: %+v", outageStart, outageEnd, p)
				}
			}
		})
	}
}

// TestUnwritableDirectory checks that a router that cannot write its directory keeps serving,
// reports the problem, and saves again when it can.
func TestUnwritableDirectory(t *testing.T) {
	simulate(t, smallNetwork, func(t *testing.T, n *netsim.Network) {
		h := newRouterMachine(t, n)
		h.warmUp()
		h.check(os.RemoveAll(h.Config.Dir))
		time.Sleep(12 * time.Minute)
		h.wantProblem(router.ProblemDisk, "free space")
		waitServed(t, h.site, 10*time.Second)
		h.check(os.Mkdir(h.Config.Dir, 0o700))
		time.Sleep(time.Minute)
		if _, err := os.Stat(h.path("netdb")); err != nil || len(h.router.Status().Problems) > 0 {
			t.Errorf("after recreating the directory: stat netdb: %v, problems %v; want the file saved and no problems", err, h.router.Status().Problems)
		}
	})
}

// TestOutdatedReseedServers checks that seeds beyond i2pd's age limit are reported, and that the
// servers are retried with backoff.
func TestOutdatedReseedServers(t *testing.T) {
	simulate(t, smallNetwork, func(t *testing.T, n *netsim.Network) {
		n.SetSeedAge(300 * time.Hour)
		h := newRouterMachine(t, n)
		h.start()
		time.Sleep(time.Hour)
		h.wantProblem(router.ProblemSeeds, "older than 270h")
		if failed := h.router.Status().ReseedsFailed; failed < 2 || failed > 15 {
			t.Errorf("%d failed reseeds in an hour, want 2 to 15", failed)
		}
		n.SetSeedAge(0)
		waitServed(t, h.site, 22*time.Minute)
	})
}
