package faults

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// TestDeliveryOnlyWarns has a live copy that may refuse nobody, on a line that is far too slow.
func TestDeliveryOnlyWarns(t *testing.T) {
	t.Parallel()
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes", "m1", "m2")
		for range 3 {
			m := w.NewMachine(site)
			m.File.Table(site).Settings = "no-load-shedding = true"
			m.File.FollowRevisions = true
		}
		w.StartAll()
		w.Await("a reboot to be allowed", 2*i2p.MaxLeaseSetLife, func() bool {
			time.Sleep(10 * time.Second)
			return checkReboot(w.Machines[0], time.Now()) == nil
		})
		c := newCrowd(w, site, 80, netprofile.Public())
		defer c.pages.Wait()
		holder, moves := w.Holder(site), len(w.Moves(site))
		hasNoShare := func() bool {
			return slices.ContainsFunc(holder.Metrics(), func(line string) bool {
				return strings.HasPrefix(line, "onelease_streams_undelivered_ratio") && strings.HasSuffix(line, " 0")
			})
		}

		holder.Edge.Line.SetRate(40_000)
		for steps := 0; !anyStatusHas(w, "delivery: "); steps++ {
			if got := c.offer(2, 5*time.Second); steps == 36 {
				t.Fatalf("no warning after three minutes; the last pages: %+v", got)
			}
		}
		if status := holder.Status(); !strings.HasPrefix(status, "up is ready") {
			t.Errorf("status = %q, want ready", status)
		}
		if report := holder.Report(); report.Undelivered < 0.5 || report.Checks["delivery"].Failed != 1 {
			t.Errorf("the report has the share %v and the checks %v, want a failed delivery", report.Undelivered, report.Checks)
		}
		if hasNoShare() {
			t.Error("the metric of undelivered responses is 0 during the warning")
		}

		holder.Edge.Line.SetRate(0)
		time.Sleep(5 * time.Second) // for the queue to empty
		if err := checkReboot(holder, time.Now()); err != nil {
			t.Errorf("the check before a reboot returned %v, want nil", err)
		}
		d := &deployer{World: w, t: t, site: site}
		const keys = "name = \"notes\"\nno-load-shedding = true\none-at-a-time = ['m1', 'm2']"
		d.apply(0, d.write(strings.Replace(proxiedSite("notes", "http://notes", ""), `name = "notes"`, keys, 1), ""))
		if !anyStatusHas(w, "delivery: ") {
			t.Error("the warning has ended before the deployment, which thus shows nothing")
		}

		w.Await("the end of the warning", 4*time.Minute, func() bool { return hasNoShare() && !anyStatusHas(w, "delivery") })
		if got := w.Moves(site)[moves:]; len(got) > 0 {
			t.Errorf("moves of the live copy = %v, want none", got)
		}
	})
}
