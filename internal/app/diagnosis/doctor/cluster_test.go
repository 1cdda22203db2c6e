package doctor

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/app/diagnosis/visit"
	"github.com/onelease/onelease/internal/app/status/rolestatus"
	"github.com/onelease/onelease/internal/protocol/leaseplan"
)

func TestFirstPublicationIsNoFault(t *testing.T) {
	for reason, want := range map[string]State{leaseplan.ErrPending.Error(): Unknown, "the netDB has no LeaseSet with a live tunnel": Fail} {
		first := rolestatus.ClusterStatus{Unreachable: reason}
		added := rolestatus.ClusterStatus{
			Destinations: []rolestatus.DestinationSummary{{Name: "blog", Unreachable: reason}},
			Checks:       []rolestatus.CheckResult{{Name: "destination blog", Text: "reachable: " + reason}},
		}
		for _, s := range []rolestatus.ClusterStatus{first, added} {
			if got := evaluateSite("b1", s)[0]; got.State != want {
				t.Errorf("result for %q = %+v, want %s", reason, got, want)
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
