package backendstatus

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/monitor/admin"
)

// reporting returns a backend with failures, of which each is the name of a service or "recovered". A backend of 0.13
// sends only their text.
func reporting(name string, weight uint32, isOld bool, failures ...string) *controlpb.BackendStatus {
	health := &controlpb.Health{FailedServices: uint32(len(failures)), Shares: []*controlpb.Share{{Name: name}}}
	var texts []string
	for _, failure := range failures {
		switch {
		case !isOld:
			texts = append(texts, "any words")
			health.Failures = append(health.Failures, &controlpb.Failure{Service: failure, Recovered: failure == "recovered"})
		case failure == "recovered":
			texts = append(texts, host.ErrRecovered.Error())
		default:
			texts = append(texts, "service "+failure+": refused")
		}
	}
	health.ServiceError = strings.Join(texts, "; ")
	return &controlpb.BackendStatus{Name: name, Attached: true, Weight: weight, Health: health}
}

func TestReachOf(t *testing.T) {
	const web, api, recovered = "web", "api", "recovered"
	const blamed, pending = controlpb.Cause_CAUSE_SERVICES, controlpb.Cause_CAUSE_UNCONFIRMED
	oldTexts := map[controlpb.Cause]string{
		blamed:                        "backend east: a reason",
		pending:                       leaseplan.ErrPending.Error(),
		controlpb.Cause_CAUSE_ROUTERS: "no router has an inbound tunnel",
	}
	var local admin.Snapshot
	local.NeedService("web", "proxy", true, "", "")
	local.NeedService("api", "proxy", true, "", "")

	for name, test := range map[string]struct {
		cause      controlpb.Cause
		east, west []string
		westWeight uint32
		want       admin.SiteState
	}{
		"one service fails":          {blamed, []string{api}, []string{api}, 1, admin.SitePartial},
		"one is left on west":        {blamed, []string{web, api}, []string{api}, 1, admin.SitePartial},
		"both fail":                  {blamed, []string{web, api}, []string{web, api}, 1, admin.SiteDown},
		"each works somewhere":       {blamed, []string{web}, []string{api}, 1, admin.SiteServing},
		"west is drained":            {blamed, []string{web, api}, nil, 0, admin.SiteDown},
		"both have recovered":        {blamed, []string{recovered}, []string{recovered}, 1, admin.SiteServing},
		"one has recovered":          {blamed, []string{recovered, api}, []string{recovered, api}, 1, admin.SitePartial},
		"there are no tunnels":       {controlpb.Cause_CAUSE_ROUTERS, []string{api}, []string{api}, 1, ""},
		"unconfirmed":                {pending, nil, nil, 1, ""},
		"unconfirmed, and recovered": {pending, []string{recovered}, []string{recovered}, 1, ""},
		"unconfirmed, and failing":   {pending, []string{web, api}, []string{web, api}, 1, admin.SiteDown},
	} {
		for _, isOld := range []bool{false, true} {
			leader := &controlpb.Status{OwnRouters: true, Owner: "east", Unreachable: "any words", Cause: test.cause}
			if isOld {
				ctlwire.SetOutage(leader, controlpb.Cause_CAUSE_UNSPECIFIED, oldTexts[test.cause])
			}
			leader.Backends = []*controlpb.BackendStatus{reporting("east", 1, isOld, test.east...), reporting("west", test.westWeight, isOld, test.west...)}

			got := ReachOf(leader, "west", nil, local.Checks, time.Time{})
			if got.State != test.want || got.HasRecovered != (name == "both have recovered") {
				t.Errorf("%s (peers of 0.13: %v): ReachOf = %+v, want %q", name, isOld, got, test.want)
			}
		}
	}
}

func TestReachOnStockRouters(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, test := range []struct {
		webWorks, apiWorks bool
		expires            int64
		want               admin.SiteState
	}{
		{true, false, 2000, admin.SitePartial},
		{false, false, 2000, admin.SiteDown},
		{true, true, 2000, admin.SiteServing},
		{true, false, 500, ""},
	} {
		var local admin.Snapshot
		local.NeedService("web", "proxy", test.webWorks, "", "")
		local.NeedService("api", "proxy", test.apiWorks, "", "")
		leader := &controlpb.Status{
			Unreachable: "no working backend is attached to a member",
			Merged:      &controlpb.LeaseSetStatus{Expires: test.expires},
			Frontends:   []*controlpb.FrontendStatus{{Member: true, Attached: true, Up: true, Leases: []*controlpb.Lease{{}}}},
			Backends:    []*controlpb.BackendStatus{{Name: "east", Attached: true, Weight: 1, Health: &controlpb.Health{ServiceError: "service is down"}}},
		}

		if got := ReachOf(leader, "east", host.ErrRecovered, local.Checks, now); got.State != test.want {
			t.Errorf("ReachOf for %+v = %+v", test, got)
		}
	}
}
