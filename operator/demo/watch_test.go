package demo

import (
	"encoding/json"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/admintest"
)

// TestWatched checks that the demo reports its status like a site, and reports a killed router
// immediately.
func TestWatched(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cfg := config(time.Minute, Sticky)
		cfg.Progress = io.Discard
		w, err := newWorld(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer w.close()
		view := w.view()
		if code, text := admintest.Readiness(view.Snapshot()); code != 503 || !strings.Contains(text, "[-] leaseset: none signed") {
			t.Errorf("readiness at startup: status %d, want 503 without a LeaseSet:\n%s", code, text)
		}
		if err := w.waitReady(t.Context(), cfg, func(*controlpb.Status) {}); err != nil {
			t.Fatal(err)
		}
		code, text := admintest.Readiness(view.Snapshot())
		if code != 200 || strings.Count(text, "[+] router ") != 5 || !strings.Contains(text, "[+] leaseset: leases 12, routers 4") {
			t.Errorf("readiness once ready: status %d, want 200 with 5 routers and 12 leases:\n%s", code, text)
		}
		w.network.Router("router-2").Kill()
		synctest.Wait()
		if code, text := admintest.Readiness(view.Snapshot()); code != 200 || !strings.Contains(text, "[!] router router-2: no session") {
			t.Errorf("readiness after the kill: status %d, want 200 with a warning about router-2:\n%s", code, text)
		}
	})
}

// TestPlotted checks that the demo's history reflects the kills of a router and of the leader.
func TestPlotted(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Setenv("TMPDIR", t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cfg := config(15*time.Second, Sticky, killRouter, killLeader)
		cfg.Routers, cfg.Balancers, cfg.Progress, cfg.Out = 2, 3, io.Discard, io.Discard
		r := &run{cfg: cfg, display: newDisplay(cfg)}
		var err error
		r.world, err = newWorld(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer r.world.close()
		watcher := admin.Watch(r.world.view().Snapshot)
		defer watcher.Close()
		if err := r.runAll(t.Context()); err != nil {
			t.Fatal(err)
		}
		killed := r.events[0].report.Target
		survivor := map[string]string{routerName(0): routerName(1), routerName(1): routerName(0)}[killed]
		changes := totalChanges(t, watcher)
		for line, minChange := range map[string]float64{
			"leases/" + killed: 5, "publishes/": 2, "failovers/" + survivor + " installed": 1, "throughput/out": 2 * float64(downloadRate), "stalls/resumed": 1,
		} {
			if changes[line] < minChange {
				t.Errorf("total change of %s = %v, want at least %v", line, changes[line], minChange)
			}
		}
	})
}

// totalChanges returns, for each line of the history, the sum of the absolute differences between
// consecutive points.
func totalChanges(t *testing.T, w *admin.Watcher) map[string]float64 {
	answer := httptest.NewRecorder()
	w.Handler().ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/history.json", nil))
	var history struct {
		Charts []struct {
			Name  string
			Lines []struct {
				Name   string
				Points []float64 // 0 for null
			}
		}
	}
	if err := json.Unmarshal(answer.Body.Bytes(), &history); err != nil {
		t.Fatalf("decode JSON: %v in %s", err, answer.Body)
	}
	all := map[string]float64{}
	for _, chart := range history.Charts {
		for _, line := range chart.Lines {
			last := line.Points[0]
			for _, v := range line.Points {
				all[chart.Name+"/"+line.Name] += math.Abs(v - last)
				last = v
			}
		}
	}
	return all
}
