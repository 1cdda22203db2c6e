package backendstatus

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/monitor/admin"
)

// reporting returns a backend with those failures.
func reporting(name string, weight uint32, failures ...string) *controlpb.BackendStatus {
	health := &controlpb.Health{
		ServiceError:   strings.Join(failures, "; "),
		FailedServices: uint32(len(failures)),
		Shares:         []*controlpb.Share{{Name: name}},
	}
	return &controlpb.BackendStatus{Name: name, Attached: true, Weight: weight, Health: health}
}

func TestReachOf(t *testing.T) {
	const web, api, blamed = "service web: refused", "service api: refused", "backend east: a reason"
	recovered, pending := host.ErrRecovered.Error(), leaseplan.ErrPending.Error()
	var local admin.Snapshot
	local.NeedService("web", "proxy", true, "", "")
	local.NeedService("api", "proxy", true, "", "")

	for name, test := range map[string]struct {
		reason     string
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
		"there are no tunnels":       {"no router has an inbound tunnel", []string{api}, []string{api}, 1, ""},
		"unconfirmed":                {pending, nil, nil, 1, ""},
		"unconfirmed, and recovered": {pending, []string{recovered}, []string{recovered}, 1, ""},
		"unconfirmed, and failing":   {pending, []string{web, api}, []string{web, api}, 1, admin.SiteDown},
	} {
		leader := &controlpb.Status{OwnRouters: true, Owner: "east", Unreachable: test.reason}
		leader.Backends = []*controlpb.BackendStatus{reporting("east", 1, test.east...), reporting("west", test.westWeight, test.west...)}

		got := ReachOf(leader, "west", nil, local.Checks, time.Time{})
		if got.State != test.want || got.HasRecovered != (name == "both have recovered") {
			t.Errorf("%s: ReachOf = %+v, want %q", name, got, test.want)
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
