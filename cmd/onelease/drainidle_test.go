package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/backendstatus"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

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

				cmd := new(cobra.Command)
				cmd.SetContext(t.Context())
				cmd.SetOut(io.Discard)
				cmd.SetErr(io.Discard)
				ct.Check(awaitDrained(cmd, "a", func(context.Context) (drainProgress, error) {
					status := assembly.SiteOf(node).Status()
					parts := upprocess.Parts{Balancer: rolestatus.ClusterStatusOf(status.Leader, time.Now())}
					parts.Backend.Frontends = []backendstatus.FrontendStatus{{Name: "a"}} // it has no known visitors
					return upDrain(upprocess.Status{Parts: parts}, "a"), nil
				}))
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
				poll := func(context.Context) (drainProgress, error) {
					elapsed := time.Since(start)
					if elapsed > 30*time.Second && elapsed < 30*time.Second+test.absence {
						return slowestDrain(nil, "a"), nil
					}
					return drainProgress{draining: true, isOneleaseRouter: true, unlisted: elapsed >= 2*time.Minute, visitors: -1}, nil
				}

				cmd := new(cobra.Command)
				cmd.SetContext(t.Context())
				cmd.SetOut(io.Discard)
				cmd.SetErr(io.Discard)
				err := awaitDrained(cmd, "a", poll)
				if took := time.Since(start); !errors.Is(err, test.err) || took != test.want {
					t.Errorf("awaitDrained = %v after %v, want %v after %v", err, took, test.err, test.want)
				}
			})
		})
	}
}
