package routerprocess

import (
	"reflect"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/ssu2"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit/admintest"
)

func TestChecks(t *testing.T) {
	problem := func(kind router.ProblemKind) func(*router.Status) {
		return func(r *router.Status) { r.Problems = []router.Problem{{Kind: kind, Text: "cause"}} }
	}
	measured := func(e router.Exposure, state ssu2.State, introducers int) func(*router.Status) {
		return func(r *router.Status) {
			r.Exposure, r.Reachability = e, []router.Reachability{{State: state, Port: 9000, Introducers: introducers}}
		}
	}
	for line, change := range map[string]func(*router.Status){
		"[+] clock: not compared": func(*router.Status) {},
		"[+] clock: +0 s":         func(r *router.Status) { r.ClockPeers = 3 },
		"[-] floodfills: none":    func(r *router.Status) { r.Floodfills = 0 },
		"[-] tunnels: 0 inbound":  func(r *router.Status) { r.Inbound, r.Builds.Succeeded = 0, 9 },
		"[-] clock: cause":        problem(router.ProblemClock),
		"[-] address: cause":      problem(router.ProblemAddress),
		"[-] offline: cause":      problem(router.ProblemOffline),
		"[!] seeds: cause":        problem(router.ProblemSeeds),
		"[!] disk: cause":         problem(router.ProblemDisk),
		"[!] udp: cause":          problem(router.ProblemUDP),

		"[+] reachability: IPv4 reachable":                             measured(router.ExposureAuto, ssu2.Reachable, 0),
		"[+] reachability: IPv4 firewalled, 3 introducers":             measured(router.ExposureIntroducers, ssu2.Firewalled, 3),
		"[!] reachability: IPv4 firewalled: open or forward port 9000": measured(router.ExposurePublished, ssu2.Firewalled, 0),
		"[+] reachability: outbound only":                              func(r *router.Status) { r.SSU2 = router.SSU2Outbound },
		"[!] bandwidth: 1 KiB/s in and 250 out, of 256":                func(r *router.Status) { r.RateIn, r.RateOut, r.Bandwidth = 1<<10, 250<<10, 256<<10 },
		"[+] builds: 25 % of 400":                                      func(r *router.Status) { r.Builds = router.BuildStats{Succeeded: 100, Refused: 300} },
		"[!] builds: 5 % of 400":                                       func(r *router.Status) { r.Builds = router.BuildStats{Succeeded: 20, TimedOut: 380} },
	} {
		r := router.Status{Connected: 1, Floodfills: 1, Inbound: 1, Outbound: 1}
		change(&r)
		s := Health(r)
		if _, text := admintest.Readiness(s); !strings.Contains(text, line) || s.Ready() == strings.HasPrefix(line, "[-]") {
			t.Errorf("want the line %q and a matching readiness; Ready() = %v, checks:\n%s", line, s.Ready(), text)
		}
		admin.Measure(s, "onelease_router_clients", 0)
		admintest.Complete(t, s)
	}
}

// TestEveryCounterIsExported checks that each of the router's counters has a metric.
func TestEveryCounterIsExported(t *testing.T) {
	var r router.Status
	for _, counters := range []any{&r.Builds, &r.NetDB, &r.Drops, &r.Tunnels.Drops, &r.UDP} {
		for field, value := range reflect.ValueOf(counters).Elem().Fields() {
			value.SetUint(4711)
			if !strings.Contains(strings.Join(admintest.Lines(t, Health(r)), "\n"), " 4711") {
				t.Errorf("no metric exports field %s of %T", field.Name, counters)
			}
			value.SetZero()
		}
	}
}
