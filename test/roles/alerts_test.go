package roles

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/monitor"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/testkit/admintest"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestAlertsAreSilentForSeparateProcesses has linked programs as its backends.
func TestAlertsAreSilentForSeparateProcesses(t *testing.T) {
	for name, size := range map[string]int{"one of each": 1, "three of each": 3} {
		t.Run(name, func(t *testing.T) {
			var r *admintest.Recording
			runCluster(t, size, size, 0, func(t *testing.T, w *testCluster) {
				targets := admintest.Targets{}
				for i := range size {
					node, f := w.Node(balancers[i]), w.Frontends[frontends[i]]
					targets[balancers[i]] = func() []string { return admintest.Lines(t, rolestatus.BalancerNode(node, time.Now())) }
					targets[frontends[i]] = func() []string { return admintest.Lines(t, rolestatus.Frontend(f.Status(), nil, time.Now())) }
					targets[backends[i]] = w.startMonitoredProgram(backends[i])
				}

				time.Sleep(12 * time.Minute) // a new cluster tolerates no failure
				r = admintest.Record(targets, 10*time.Minute)
			})
			r.ExpectSilence(t)
		})
	}
}

// startMonitoredProgram starts a backend that links Onelease, and returns a function that scrapes it.
func (w *testCluster) startMonitoredProgram(name string) (scrape func() []string) {
	dial := func(ctx context.Context, address string) (net.Conn, error) { return w.LAN.Dial(ctx, name, address) }
	node := ct.Must(onelease.Start(onelease.Config{
		Cluster: &onelease.Cluster{Dir: w.Dir(pki.Backend, name), Dial: dial},
		Service: ct.Page(name),
		Logger:  w.Log.With("node", name),
	}))
	w.t.Cleanup(func() { node.Close() })
	handler := ct.Must(monitor.New(node, monitor.Options{}))
	w.t.Cleanup(handler.Close)

	return func() (lines []string) {
		request := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:7680/metrics", nil)
		request.RemoteAddr = "127.0.0.1:50000"
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		if response.Code != http.StatusOK {
			w.t.Fatalf("/metrics of %s = %d %s, want 200", name, response.Code, response.Body)
		}

		for line := range strings.Lines(response.Body.String()) {
			if !strings.HasPrefix(line, "#") {
				lines = append(lines, strings.TrimSpace(line))
			}
		}
		return lines
	}
}
