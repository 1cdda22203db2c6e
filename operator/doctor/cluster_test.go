package doctor

import (
	"context"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/visit"
	"github.com/onelease/onelease/monitor/rolestatus"
)

func TestFirstPublicationIsNoFault(t *testing.T) {
	const reason = "any words"
	for cause, want := range map[controlpb.Cause]State{controlpb.Cause_CAUSE_UNCONFIRMED: Unknown, controlpb.Cause_CAUSE_LEASE_SET: Fail} {
		first := rolestatus.ClusterStatusOf(&controlpb.Status{Unreachable: reason, Cause: cause}, time.Now())
		added := rolestatus.ClusterStatus{
			Destinations: []rolestatus.DestinationSummary{{Name: "blog", Unreachable: reason, Unconfirmed: first.Unconfirmed}},
			Checks:       []rolestatus.CheckResult{{Name: "destination blog", Text: "reachable: " + reason}},
		}
		for _, s := range []rolestatus.ClusterStatus{first, added} {
			if got := evaluateSite("b1", s)[0]; got.State != want {
				t.Errorf("result for %v = %+v, want %s", cause, got, want)
			}
		}
	}
}

func TestSiteStartsDuringTheVisit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Bool
		r := &run{ctx: t.Context(), cfg: Config{
			Visit: func(context.Context) ([]visit.Result, error) {
				time.Sleep(20 * time.Second)
				started.Store(true)
				return []visit.Result{{Answers: []visit.Answer{{Answered: true, Status: 200}}}}, nil
			},
			Cluster: func(context.Context) (s rolestatus.ClusterStatus, _ error) {
				if !started.Load() {
					s.Unreachable = "no backend owns the Destination"
				}
				s.Owner = "east"
				return s, nil
			},
		}.withDefaults()}
		r.cluster(r.visits())
		if report := r.report(); report.Failed > 0 {
			t.Errorf("report = %+v, want no failure", report)
		}
	})
}

// TestRemovalIsAdvisedOnlyForAbsentBackends checks that a stopped web server does not cost a machine its membership.
func TestRemovalIsAdvisedOnlyForAbsentBackends(t *testing.T) {
	for want, backend := range map[string]*controlpb.BackendStatus{
		"the target refuses connections": {Attached: true, Health: &controlpb.Health{ServiceError: "the target refuses connections"}},
		"no router responds":             {Attached: true, Health: &controlpb.Health{RoutersError: "no router responds"}},
		"stopping":                       {Attached: true, Health: &controlpb.Health{Stopping: true}},
		"if it is gone":                  {},
	} {
		backend.Name = "west"
		status := rolestatus.ClusterStatusOf(&controlpb.Status{Backends: []*controlpb.BackendStatus{backend}}, time.Now())
		got := evaluateSite("east", status)[0]
		suggestsRemoval := strings.Contains(got.Found+got.Cure, "cluster remove")
		if got.Fault != "backend-down" || !strings.Contains(got.Found, want) || suggestsRemoval == backend.Attached {
			t.Errorf("result = %+v, want backend-down with %q, and removal only for an absent backend", got, want)
		}
	}
}

// TestLeasesOfSeveralSites checks that a later site's leases are not compared with the first site's tunnels.
func TestLeasesOfSeveralSites(t *testing.T) {
	first, second := i2p.Hash{1}, i2p.Hash{2}
	for firstLease, wantFailed := range map[uint32]int{1: 0, 8: 1} {
		r := &run{ctx: t.Context(), cfg: Config{
			Destinations: []i2p.Hash{first, second},
			Consoles:     []string{"127.0.0.1:7070"},
			Hosted:       hosting(false),
			Stored: func(_ context.Context, _ string, hash i2p.Hash) ([]Tunnel, error) {
				return map[i2p.Hash][]Tunnel{first: {{ID: firstLease}}, second: {{ID: 9}}}[hash], nil
			},
			Cluster: func(context.Context) (rolestatus.ClusterStatus, error) {
				frontend := rolestatus.ClusterFrontend{Name: "a", Member: true, Attached: true, RouterUp: true, OwnRouter: true, Tunnels: tunnel(1)}
				return rolestatus.ClusterStatus{Destination: first.Base32(), Frontends: []rolestatus.ClusterFrontend{frontend}}, nil
			},
		}.withDefaults()}
		r.cluster(r.visits())

		strange := 0
		for _, result := range r.report().Results {
			if result.Fault == "leases-strange" {
				strange++
			}
		}
		if strange != wantFailed {
			t.Errorf("with lease %d for the first site, %d sites have strange leases, want %d", firstLease, strange, wantFailed)
		}
	}
}

// TestUnreadableCertificate checks that the doctor's own lack of permission does not count as damage.
func TestUnreadableCertificate(t *testing.T) {
	got := nodeCertificate("site", nodedir.Info{}, nil, &fs.PathError{Op: "open", Path: "site/node.key", Err: fs.ErrPermission})[0]
	if got.State != Unknown || !strings.Contains(got.Found, "run the doctor as the directory's owner") {
		t.Errorf("result = %+v, want an unknown state, and the advice to run as the owner", got)
	}
}
