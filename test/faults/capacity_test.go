package faults

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/netprofile"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// "make bench-capacity" measures the gain from machines with real routers.

// tunnelRate is what each of a site's tunnels carries, in bytes per second.
const tunnelRate = 50_000

// A capacityTest offers more pages than a site's tunnels carry. Its lines are unlimited.
type capacityTest struct {
	machines  int
	settings  string // of the site
	perSecond float64
	// warnsWithin is how long the crowd stays at most, if the measurement has seen no warning.
	warnsWithin time.Duration
}

// overloadWarning returns the machine's check "overload", or "" if it does not warn.
func overloadWarning(m *mt.Machine) string {
	for line := range strings.Lines(m.Status()) {
		if strings.Contains(line, "the site is overloaded") {
			return line
		}
	}
	return ""
}

// measure returns the pages per second that arrive, and the owner's check "overload", if it has warned.
func (test capacityTest) measure(t *testing.T) (served float64, warning string) {
	const settling, measured, step = 30 * time.Second, 50 * time.Second, 5 * time.Second
	const returnInterval = 12 // seconds; a visitor's own tunnel is not the limit
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes")
		for range test.machines {
			w.NewMachine(site).File.Table(site).Settings = test.settings
		}
		w.StartAll()
		c := newCrowd(w, site, int(returnInterval*test.perSecond), netprofile.Public())
		defer c.pages.Wait()
		for _, m := range w.Machines {
			m.Edge.SetTunnelRate(tunnelRate)
		}

		c.offer(test.perSecond, settling)
		for range measured / step {
			served += float64(c.offer(test.perSecond, step).bytes) / meanPage / measured.Seconds()
			warning = cmp.Or(overloadWarning(w.Machines[0]), warning)
		}
		for elapsed := settling + measured; warning == "" && elapsed < test.warnsWithin; elapsed += step {
			c.offer(test.perSecond, step)
			warning = overloadWarning(w.Machines[0])
		}
	})
	t.Logf("%+v: %.1f pages per second", test, served)
	return served, warning
}

// TestTunnelsLimitCapacity checks that one machine reaches the limit of its tunnels, and that each remedy
// of the check "overload" lifts it.
func TestTunnelsLimitCapacity(t *testing.T) {
	const offered = 4
	// minGain leaves room for chance, since one machine serves only about 120 pages. The usual gain is near 3.
	const minGain = 1.8
	// The excess is only about a page a second, so the backlog usually needs a minute to grow long.
	base, warning := capacityTest{machines: 1, perSecond: offered, warnsWithin: 2 * time.Minute}.measure(t)
	if base == 0 || base > 0.9*offered {
		t.Fatalf("one machine serves %.1f of %d pages per second, want its tunnels to be the limit", base, offered)
	}

	for advice, test := range map[string]capacityTest{
		"add a machine":                {machines: 3, perSecond: 3 * offered},
		"raise --tunnels and --leases": {machines: 1, settings: "tunnels = 16\nleases = 16", perSecond: 3 * offered},
	} {
		t.Run(advice, func(t *testing.T) {
			t.Parallel()
			if !strings.Contains(warning, advice) {
				t.Errorf("the check overload = %q, want it to say %q", warning, advice)
			}
			if served, _ := test.measure(t); served < minGain*base {
				t.Errorf("%.1f pages per second, want at least %v times the %.1f of one machine", served, minGain, base)
			}
		})
	}
}
