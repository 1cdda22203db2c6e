package demo

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/admintest"
)

// TestAlertsOnStockRouters evaluates the rules for a single machine with two serving routers and a publisher.
func TestAlertsOnStockRouters(t *testing.T) {
	switches.SkipUnlessLong(t) // needs promtool
	t.Setenv("TMPDIR", t.TempDir())
	var healthy, degraded *admintest.Recording
	synctest.Test(t, func(t *testing.T) {
		cfg := config(time.Minute, Sticky)
		cfg.Routers = 2
		cfg.Progress = io.Discard
		w := testkit.Must(newWorld(cfg))
		defer w.close()
		testkit.Check(t, w.waitReady(t.Context(), cfg, func(*controlpb.Status) {}))
		view := w.view()
		targets := admintest.Targets{"up": func() []string { return admintest.Lines(t, view.Snapshot()) }}

		healthy = admintest.Record(targets, 20*time.Minute)
		w.network.Router("router-2").Kill()
		degraded = admintest.Record(targets, 7*time.Minute)
	})

	healthy.ExpectSilence(t)
	degraded.ExpectFiring(t, "OneleaseRouterDown", "OneleaseFewRouters")
}
