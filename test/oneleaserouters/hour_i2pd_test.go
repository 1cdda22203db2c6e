package oneleaserouters

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/i2pd"
)

// TestSoakHour kills and restarts a stock router every minute for an hour. It checks that the
// site's routers always have tunnels, that a visitor gets its pages, and that memory use does not
// grow.
func TestSoakHour(t *testing.T) {
	soakOnly(t)
	const (
		duration, killInterval, downtime = time.Hour, time.Minute, 30 * time.Second
		pageInterval                     = 200 * time.Millisecond
		requestTimeout                   = 10 * time.Second
		visitorRouter                    = 13
	)
	victims := []int{8, 9, 10, 11, 12}
	w := newWorld(t, i2pd.Config{Version: i2pd.Newest, Routers: visitorRouter + 1, Floodfills: 8, Killable: victims})
	node := w.startSite(filepath.Join(t.TempDir(), "site"), 2, handler)
	v := behindSAM(t, w.net.Router(visitorRouter), node.Host().Destination())
	if _, err := v.awaitPage(t.Context()); err != nil {
		t.Fatal(err)
	}
	kills := time.NewTicker(killInterval)
	defer kills.Stop()
	began := time.Now()
	pages, lost, slowest, empty := 0, 0, time.Duration(0), 0
	var early, now [3]int
	for time.Since(began) < duration {
		select {
		case <-kills.C:
			minute := int(time.Since(began) / killInterval)
			victim := w.net.Router(victims[minute%len(victims)])
			victim.Kill()
			time.AfterFunc(downtime, func() {
				if err := victim.Restart(t.Context()); err != nil {
					t.Error(err)
				}
			})
			now = w.routerMemoryKB()
			if minute == 15 {
				early = now
			}
			if minute%5 == 0 {
				t.Logf("after %d minutes: %d of %d pages lost, the slowest took %v, %d times a router had no tunnel, memory %d KB", minute, lost, pages, slowest, empty, now)
			}
		case <-time.After(pageInterval):
		}
		ctx, cancel := context.WithTimeout(t.Context(), requestTimeout)
		requested := time.Now()
		if err := v.fetchPageOnce(ctx); err != nil {
			lost++
			t.Logf("after %v: %v", requested.Sub(began).Round(time.Second), err)
		}
		cancel()
		pages++
		slowest = max(slowest, time.Since(requested).Round(time.Millisecond))
		empty += withoutTunnels(node)
	}
	t.Logf("%d of %d pages lost, the slowest took %v, %d times a router had no tunnel, memory after 15 minutes %d KB, at the end %d KB", lost, pages, slowest, empty, early, now)
	if lost*1000 > pages || empty > 0 {
		t.Errorf("%d of %d pages lost, and a router had no tunnel %d times; want at most 0.1%% lost and tunnels at all times", lost, pages, empty)
	}
	for i := range now {
		if now[i] > early[i]*5/4 {
			t.Errorf("memory of %v grew from %d to %d KB, want at most 25%% growth", w.routers[i], early[i], now[i])
		}
	}
	w.checkStockLogs()
}

// TestSoakLosses kills or hangs one of the site's own routers every minute for an hour, and checks
// that no stream breaks. Two visitors download continuously, but slowly, so that the routers do not
// saturate the CPU.
func TestSoakLosses(t *testing.T) {
	soakOnly(t)
	const (
		duration, lossInterval, downtime = time.Hour, time.Minute, 10 * time.Second
		size                             = 4_000_000
		port                             = "4444"
	)
	w := newWorld(t, i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5, Args: map[int][]string{6: httpProxy(port)}})
	node := w.startSite(filepath.Join(t.TempDir(), "site"), 2, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler(slowWriter{w}, r) }))
	site := node.Host().Destination()
	ctx, cancel := context.WithTimeout(t.Context(), duration)
	defer cancel()
	var visiting sync.WaitGroup
	for _, v := range []visitor{behindProxy(port, site.Base32()), behindSAM(t, w.net.Router(7), site)} {
		if _, err := v.awaitPage(ctx); err != nil {
			t.Fatal(err)
		}
		visiting.Go(func() {
			downloads, retried, broken, longest := 0, 0, 0, time.Duration(0)
			for ctx.Err() == nil {
				pause, err := v.download(t.Context(), size, nil)
				switch {
				case err != nil && pause == 0: // i2pd closes a stream whose first reply is lost
					retried++
				case err != nil:
					broken++
					t.Errorf("%s: download %d: %v", v.name, downloads, err)
				}
				downloads++
				longest = max(longest, pause)
				select {
				case <-ctx.Done():
				case <-time.After(500 * time.Millisecond):
				}
			}
			t.Logf("%s: %d of %d downloads broken, %d retried, longest pause %v", v.name, broken, downloads, retried, longest.Round(time.Millisecond))
			if retried > downloads/500 {
				t.Errorf("%s: %d of %d downloads did not start, want at most 0.2%%", v.name, retried, downloads)
			}
		})
	}
	ticker := time.NewTicker(lossInterval)
	defer ticker.Stop()
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			visiting.Wait()
			return
		case <-ticker.C:
		}
		r := w.routers[n%len(w.routers)]
		if n%2 == 0 {
			r.Kill()
		} else {
			r.hang()
		}
		time.Sleep(downtime)
		r.Kill()
		r.launch()
		r.awaitReady()
		w.awaitTunnels(t.Context(), node)
	}
}

func withoutTunnels(node *onelease.Node) (n int) {
	for _, r := range assembly.SiteOf(node).Status().Own.Routers {
		if !r.Serving {
			n++
		}
	}
	return n
}

// routerMemoryKB returns the resident memory of each Onelease router, in KB.
func (w *testNetwork) routerMemoryKB() (kb [3]int) {
	w.t.Helper()
	for i, r := range w.routers {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.Pid()))
		if err != nil {
			w.t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(status), "VmRSS:")
		if _, err := fmt.Sscan(rest, &kb[i]); err != nil {
			w.t.Fatal(err)
		}
	}
	return kb
}

// checkStockLogs fails the test if a stock router's log has a warning that mentions one of the
// Onelease routers.
func (w *testNetwork) checkStockLogs() {
	w.t.Helper()
	for _, ours := range w.routers {
		info, err := router.Describe(router.Config{Dir: ours.dir, Network: &router.Network{ID: 99}})
		if err != nil {
			w.t.Fatal(err)
		}
		hash := info.Hash()
		for _, stock := range w.net.Routers() {
			for _, name := range []string{strings.TrimSuffix(ours.address, ":20000"), i2p.Base64.EncodeToString(hash[:])} {
				lines, err := stock.Mentions(name)
				if err != nil {
					w.t.Error(err)
				}
				for _, line := range lines {
					if !strings.Contains(line, "Profiling: No profile yet for") { // logged once for every router
						w.t.Errorf("%v logged a warning about %v: %s", stock, ours, line)
					}
				}
			}
		}
	}
}
