package manage

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/backendstatus"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

func TestDrainedOver(t *testing.T) {
	soon := time.Now().Add(90 * time.Second)
	for progress, want := range map[DrainProgress]string{
		{draining: true, Visitors: 2, Until: &soon}:  "",
		{draining: true, Visitors: -1, Until: &soon}: "",
		{draining: true}: "it has no visitors",
		{draining: true, sessionClosed: true, Visitors: 2}: "its session is closed",
	} {
		if over, why := progress.done(); over != (want != "") || why != want {
			t.Errorf("%+v: done() = %v, %q; want the reason %q", progress, over, why, want)
		}
	}
}

// TestDrainedOfSites checks that the drain progress counts the router's visitors across all sites.
func TestDrainedOfSites(t *testing.T) {
	socket := filepath.Join(testkit.SocketDir(t), "c")
	control, err := backendprocess.OpenControl(socket)
	if err != nil {
		t.Fatal(err)
	}
	var status upprocess.Status
	for visitors, up := range []bool{false, true, true, false} {
		var s upprocess.SiteStatus
		s.Frontends, s.Backend.Frontends = []rolestatus.FrontendStatus{{Name: "a", RouterUp: up, Draining: true}}, []backendstatus.FrontendStatus{{Name: "a", Remotes: visitors}}
		status.Sites = append(status.Sites, s)
	}
	defer control.Serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { backendprocess.Answer(w, status, nil) }), slog.Default())()

	drain := testkit.Must(Target{Control: socket, Timeout: testkit.HangLimit}.NewDrain(t.Context(), "a"))
	if d, err := drain.progress(t.Context()); err != nil || d != (DrainProgress{draining: true, Visitors: 6}) {
		t.Errorf("progress = %#v, %v; want draining with 6 visitors", d, err)
	}
}

// TestDrainWaitsForIdleVisitors checks that drain --wait returns soon after, but not before, the
// expiry of the router's last lease in any LeaseSet that an idle visitor may have cached. It also
// checks this with a leader that has restarted, and so has no record of what it published.
func TestDrainWaitsForIdleVisitors(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network for minutes
	for name, restart := range map[string]bool{"same leader": false, "new leader": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
				network := ct.NewNetwork(t)
				config := onelease.Config{Dir: t.TempDir(), Service: ct.Page("hello"), Logger: ct.Quiet}
				for _, name := range []string{"a", "b"} {
					config.Routers = append(config.Routers, onelease.Router{Name: name, Own: &onelease.OwnRouter{Dial: network.NewRouter().Dial}})
				}
				node := ct.Must(onelease.Start(config))
				defer func() { node.Close() }()
				time.Sleep(2 * time.Minute)

				var needed time.Time // when the last published lease of router a expires
				leases := assembly.SiteOf(node).Status().Own.Routers[0].Leases
				published, _, err := i2p.ParseLeaseSet2(assembly.SiteOf(node).Status().Leader.GetMerged().GetLeaseSet())
				ct.Check(err)
				for _, l := range published.Leases {
					if slices.ContainsFunc(leases, l.SameTunnel) && l.End.After(needed) {
						needed = l.End
					}
				}
				if time.Until(needed) < 5*time.Minute {
					t.Fatalf("published leases of router a expire at %v, want one with five minutes left", needed)
				}
				ct.Check(node.Drain("a", true))
				if restart {
					node.Close()
					node = ct.Must(onelease.Start(config))
				}

				ct.Must(awaitDrained(t.Context(), "a", func(context.Context) (DrainProgress, error) {
					status := assembly.SiteOf(node).Status()
					parts := upprocess.Parts{Balancer: rolestatus.ClusterStatusOf(status.Leader, time.Now())}
					parts.Backend.Frontends = []backendstatus.FrontendStatus{{Name: "a"}} // it has no known visitors
					return upDrain(upprocess.Status{Parts: parts}, "a"), nil
				}, func(DrainProgress) {}))
				if late := time.Since(needed); late < 0 || late > 3*time.Minute {
					t.Errorf("drain --wait returned %v after the router's last published lease expired, want 0 to 3m", late)
				}
			})
		})
	}
}

// TestDrainWaitsForAnAbsentRouter checks that "drain --wait" gives up on a router that the leader does not report,
// but not on one that is only looking for a new leader.
func TestDrainWaitsForAnAbsentRouter(t *testing.T) {
	for name, test := range map[string]struct {
		absence, want time.Duration
		err           error
	}{
		"lost":       {time.Hour, 30*time.Second + propagationTimeout, errAbsent},
		"new leader": {5 * time.Second, 2 * time.Minute, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				poll := func(context.Context) (DrainProgress, error) {
					elapsed := time.Since(start)
					if elapsed > 30*time.Second && elapsed < 30*time.Second+test.absence {
						return slowestDrain(nil, "a"), nil
					}
					return DrainProgress{draining: true, IsOneleaseRouter: true, unlisted: elapsed >= 2*time.Minute, Visitors: -1}, nil
				}

				_, err := awaitDrained(t.Context(), "a", poll, func(DrainProgress) {})
				if took := time.Since(start); !errors.Is(err, test.err) || took != test.want {
					t.Errorf("awaitDrained = %v after %v, want %v after %v", err, took, test.err, test.want)
				}
			})
		})
	}
}
