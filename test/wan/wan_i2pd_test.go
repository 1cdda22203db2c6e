//go:build linux

package wan

import (
	"bytes"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
)

func TestMain(m *testing.M) {
	// The forwarder must not wait for a processor that another goroutine holds.
	runtime.GOMAXPROCS(max(8, runtime.GOMAXPROCS(0)))
	os.Exit(i2pd.Main(m))
}

// TestWAN checks that, with round trips over a second, a site on distant Onelease routers and one
// on stock routers serve visitors on i2pd, Java I2P and Onelease. The first site must also serve
// parallel first requests, and survive a black hole. The test counts successes, and checks no
// timing.
func TestWAN(t *testing.T) {
	i2pd.Require(t)
	w := newWorld(t, worldConfig{dir: t.TempDir(), program: programs.Build(t, "cmd/onelease"), profile: withDelay, hops: 20, seed: 1})
	t.Cleanup(func() {
		if t.Failed() {
			events, _ := i2pd.Tail(w.path("events"), 200)
			t.Log(strings.Join(events, "\n"))
		}
	})
	proxies := w.newProxies("proxy", 9)
	visitors := &visitorPool{scouts: proxies[:1], strangers: proxies[1:3], readers: proxies[3:]}
	// On a busy machine Java I2P may be left with too few peers for longer tunnels.
	visitors.others = []*visitor{w.newOneleaseVisitor(), w.newJavaVisitor(1)}
	far := &trial{testNetwork: w, visitorPool: visitors, site: w.newSite("far"), timeout: 90 * time.Second}
	stock := &trial{testNetwork: w, visitorPool: visitors, site: w.newSite("stock"), timeout: 90 * time.Second}

	each([]*trial{far, stock}, func(_ int, tr *trial) {
		tr.start()
		each(slices.Concat(visitors.others, visitors.readers), func(_ int, v *visitor) {
			if !tr.eventuallyServes(v) {
				t.Errorf("%s did not serve %s", tr.site.name, v.name)
			}
		})
		if tr == far {
			tr.checkBBR()
			tr.fetchSixFiles()
			tr.failover(blackHoled)
		}
	})

	for _, kind := range []string{sixCold, sixWarm, survivors, pageAtFault} {
		if ok, all := far.successCount(kind); ok != all || all == 0 {
			t.Errorf("%s: %d of %d succeeded, want all", kind, ok, all)
		}
	}
	if n := w.counters(far.site)[losses]; n != 1 {
		t.Errorf("%v routers were declared lost, want only the black-holed one", n)
	}
}

// checkBBR checks that both ends of the site's connections to its routers use BBR, although their
// routes specify CUBIC. On a machine without BBR they must still work.
func (t *trial) checkBBR() {
	want := "bbr"
	if longhaul.Check() != nil {
		want = "cubic"
	}
	for _, n := range append([]*node{t.site.server}, t.site.routers...) {
		var sockets []byte
		err := n.host.Do(func() (err error) {
			sockets, err = exec.Command("ss", "-tinHO", "state", "established", "( sport = :7670 or dport = :7670 )").Output()
			return err
		})
		if lines := bytes.Count(sockets, []byte("\n")); err != nil || lines == 0 || bytes.Count(sockets, []byte(want+" wscale")) != lines {
			t.tb.Errorf("connections of %s: %s, %v; want %s on each", n, sockets, err, want)
		}
	}
}

// eventuallyServes reports whether v gets a page within a few attempts. A visitor that has just
// started may lack tunnels.
func (t *trial) eventuallyServes(v *visitor) bool {
	for range 4 {
		if t.fetchPage(v, pageOf(v.name), 30*kB) {
			return true
		}
		time.Sleep(10 * time.Second)
	}
	return false
}
