package rolestatus

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/frontend/stock/guest"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit/admintest"
)

var now = time.Unix(1_800_000_000, 0)

// serving returns the status of a healthy frontend.
func serving() frontend.Status {
	return frontend.Status{
		Name: "router-1", Member: true, RouterUp: true, Serving: true, Balancer: "10.0.0.1:7660", Term: 2, Seq: 7,
		Expires: now.Add(9 * time.Minute), Pool: []i2p.Lease{{End: now.Add(time.Minute)}, {End: now.Add(2 * time.Minute)}}, PacketsIn: 5,
	}
}

// A readinessCase is a change to the status, with the expected status code and line of /readyz.
type readinessCase struct {
	name string
	edit func(s *frontend.Status)
	code int
	line string
}

func TestFrontendReadiness(t *testing.T) {
	for _, c := range []readinessCase{
		{"healthy", func(*frontend.Status) {}, 200, "[+] leaseset: seq 7 of term 2, expires in 9m0s"},
		{"router down", func(s *frontend.Status) { s.RouterUp, s.RouterError = false, "refused" }, 503, "[-] router: no session: refused"},
		{"at the start", func(s *frontend.Status) { s.RouterUp, s.Serving, s.Seq = false, false, 0 }, 503, "[-] leaseset: none yet"},
		{"new session", func(s *frontend.Status) { s.Serving = false }, 503, "[-] leaseset: the router has none"},
		{"expired", func(s *frontend.Status) { s.Expires = now }, 503, "[-] leaseset: the last one, seq 7, has expired"},
		{"drained", func(s *frontend.Status) { s.Draining, s.DrainUntil = true, now }, 503, "[-] drain: taken out of service, until 2027-01-15T08:00:00Z"},
		{"no balancer", func(s *frontend.Status) { s.Balancer = "" }, 200, "[!] balancer: none can be reached"},
		{"no tunnels", func(s *frontend.Status) { s.Pool = nil }, 200, "[!] tunnels: the router has no inbound tunnels"},
		{"on reserve", func(s *frontend.Status) { s.OnReserve = true }, 200, "[!] reserve: "},
		{"no fence", func(s *frontend.Status) { s.FenceError = "disk full" }, 200, "[!] fence: disk full"},
	} {
		s := serving()
		c.edit(&s)
		code, text := admintest.Readiness(Frontend(s, nil, now))
		if code != c.code || !strings.Contains(text, c.line) {
			t.Errorf("%s: status %d, want %d with %q:\n%s", c.name, code, c.code, c.line, text)
		}
	}
}

func TestFrontendMetrics(t *testing.T) {
	snapshot := Frontend(serving(), &guest.Status{Guests: 3}, now)
	AddFrontendDestinations(snapshot, serving(), nil, now)
	admintest.Complete(t, snapshot)
	if got, want := snapshot.Line(), "ready: inbound tunnels: 2, LeaseSet expires in 9m0s"; got != want {
		t.Errorf("Line() = %q, want %q", got, want)
	}
	lines := admintest.Lines(t, snapshot)
	for _, want := range []string{
		"onelease_frontend_router_up 1", "onelease_frontend_draining 0", "onelease_frontend_tunnels 2", "onelease_frontend_guests 3",
		"onelease_frontend_packets_in_total 5", "onelease_frontend_tunnels_end_timestamp_seconds 1.80000012e+09",
	} {
		if !slices.Contains(lines, want) {
			t.Errorf("no line %q in %s", want, strings.Join(lines, "\n"))
		}
	}
	status, err := json.Marshal(snapshot.Status)
	if err != nil || !strings.Contains(string(status), `"guests":3`) || !strings.Contains(string(status), `"seq":7`) {
		t.Errorf("status JSON = %s, %v; want 3 guests and seq 7", status, err)
	}
}

// leading returns the status of a leading balancer.
func leading() controlplane.Status {
	return controlplane.Status{
		Name: "b1", Office: "leads", Able: true, Leads: true, Leader: "b1", Member: true, Voters: 3, Generation: 1,
		Issued:  ledger.Destination{LastSeq: 9, LastTerm: 4, Epoch: 1},
		Working: working(),
	}
}

// working returns a leader's status in which only one router is down.
func working() *controlpb.Status {
	s := published()
	s.Publishes, s.RefugeUntilMs, s.Merged.Published = 2, 1, now.Unix()-5
	s.Frontends[0].Leases = []*controlpb.Lease{{EndMs: now.UnixMilli()}}
	s.Frontends[1].Up = false
	s.Backends = []*controlpb.BackendStatus{{Name: "web", Attached: true}}
	return s
}

func balancerOf(s controlplane.Status) *admin.Snapshot {
	return Balancer(s, "x.b32.i2p", now)
}

func TestBalancer(t *testing.T) {
	snapshot := balancerOf(leading())
	replicated := &admin.Snapshot{Role: snapshot.Role}
	MeasureLeader(replicated, &controlpb.Status{Group: &controlpb.Group{State: controlpb.Group_STATE_FORMED}})
	admintest.Complete(t, snapshot, replicated)
	if got, want := snapshot.Line(), "ready: leads, 6 leases of 2 routers, LeaseSet 5s old; frontends: 1 of 2 are connected"; !strings.HasPrefix(got, want) {
		t.Errorf("Line() = %q, want prefix %q", got, want)
	}
	code, text := admintest.Readiness(snapshot)
	if code != 200 || !strings.Contains(text, "[+] leaseset: leases 6, routers 2, expires in 1m0s\n[+] publication: 12s ago") || !strings.Contains(text, "[!] frontends: 1 of 2 are connected") {
		t.Errorf("leader's readiness: status %d, want 200 with a LeaseSet and a frontend warning:\n%s", code, text)
	}
	for name, c := range map[string]struct {
		edit func(s *controlplane.Status)
		code int
		line string
	}{
		"follows":       {func(s *controlplane.Status) { s.Leads, s.Working, s.Leader = false, nil, "b2" }, 200, "[+] leader: b2\n"},
		"locked":        {func(s *controlplane.Status) { s.Able, s.Office, s.Working = false, "locked: no keys", nil }, 503, "[-] keys: locked: no keys\n"},
		"no leader":     {func(s *controlplane.Status) { s.Leader, s.Working = "", nil }, 503, "[-] leader: none is known"},
		"no member":     {func(s *controlplane.Status) { s.Member, s.Working = false, nil }, 503, "[-] member: not a member of the cluster"},
		"signed none":   {func(s *controlplane.Status) { s.Working.Merged = nil }, 200, "[!] leaseset: none signed"},
		"expired":       {func(s *controlplane.Status) { s.Working.Merged.Expires = now.Unix() }, 200, "[!] leaseset: the published LeaseSet has expired"},
		"no frontends":  {func(s *controlplane.Status) { s.Working.Frontends = nil }, 200, "[!] frontends: 0 of 0"},
		"all frontends": {func(s *controlplane.Status) { s.Working.Frontends[1].Up = true }, 200, "[+] frontends: 2 of 2"},
	} {
		s := leading()
		c.edit(&s)
		if code, text := admintest.Readiness(balancerOf(s)); code != c.code || !strings.Contains(text, c.line) {
			t.Errorf("%s: status %d, want %d with %q:\n%s", name, code, c.code, c.line, text)
		}
	}
}

// published returns the leader's status of a healthy cluster.
func published() *controlpb.Status {
	ms := func(ago time.Duration) int64 { return now.Add(-ago).UnixMilli() }
	return &controlpb.Status{
		Leader:      true,
		Merged:      &controlpb.LeaseSetStatus{Leases: 6, Routers: 2, Expires: now.Unix() + 60},
		Publication: &controlpb.Publication{AtMs: ms(12 * time.Second), Publishers: []string{"p"}, TakenBy: []string{"p"}, TakenMs: ms(12 * time.Second)},
		NetDb:       &controlpb.NetDB{AtMs: ms(7 * time.Second), By: "a", Found: true, FoundMs: ms(7 * time.Second)},
		Frontends: []*controlpb.FrontendStatus{
			{Name: "a", Member: true, Attached: true, Up: true, ClockKnown: true, ClockOffMs: -30},
			{Name: "p", Publisher: true, Attached: true, Up: true},
		},
	}
}

func TestLeaderChecks(t *testing.T) {
	for _, c := range []struct {
		name string
		edit func(s *controlpb.Status)
		line string
	}{
		{"published", func(*controlpb.Status) {}, "[+] publication: 12s ago, installed in the routers of p"},
		{"found", func(*controlpb.Status) {}, "[+] netdb: found by a, 7s ago"},
		{"clocks", func(*controlpb.Status) {}, "[+] clocks: "},
		{"all connected", func(*controlpb.Status) {}, "[+] frontends: 2 of 2 are connected with a working router"},
		{"no publisher", func(s *controlpb.Status) { s.Publication.Publishers, s.Publication.TakenBy = nil, nil }, "[!] publication: no publisher is connected with a working router: nothing was published for 12s"},
		{"slow publisher", func(s *controlpb.Status) { s.Publication.Publishers = []string{"p", "q"} }, "[!] publication: 12s ago, installed in the routers of p; not in those of q"},
		{"just published", func(s *controlpb.Status) {
			s.Publication.TakenBy, s.Publication.AtMs = nil, now.Add(-time.Second).UnixMilli()
		}, "[+] publication: 1s ago, installed in the routers of none yet"},
		{"no lookup yet", func(s *controlpb.Status) { s.NetDb = nil }, "[+] netdb: not looked up yet"},
		{"one miss", func(s *controlpb.Status) { s.NetDb.Found, s.NetDb.Misses = false, 2 }, "[+] netdb: not found, last by a, 7s ago; lookups: 2; last found: 7s ago"},
		{"never found", func(s *controlpb.Status) { s.NetDb = &controlpb.NetDB{AtMs: s.NetDb.AtMs, By: "a", Misses: 3} }, "[!] netdb: not found, last by a, 7s ago; lookups: 3; last found: never by this leader: new visitors cannot connect"},
		{"missing while publications time out", func(s *controlpb.Status) {
			s.NetDb.Found, s.NetDb.Misses, s.NetDb.Error = false, 3, "timeout"
		}, "[!] netdb: not found, last by a, 7s ago; lookups: 3"},
		{"one lookup failed", func(s *controlpb.Status) { s.NetDb.Found, s.NetDb.Error = false, "refused" }, "[+] netdb: unknown; last found: 7s ago; the lookup by a, 7s ago failed: refused"},
		{"all lookups failed", func(s *controlpb.Status) {
			s.NetDb = &controlpb.NetDB{AtMs: s.NetDb.AtMs, By: "a", Error: "refused"}
		}, "[!] netdb: unknown; last found: never by this leader"},
		{"disconnected", func(s *controlpb.Status) { s.Frontends[1].Attached = false }, "[!] frontends: 1 of 2 are connected with a working router; p is disconnected"},
		{"no router", func(s *controlpb.Status) { s.Frontends[0].Up = false }, "; a has no router"},
		{"a wrong clock", func(s *controlpb.Status) { s.Frontends[0].ClockOffMs = 90_000 }, "[!] clocks: a's clock is +90.0 s off from the leader's: check NTP"},
		{"no tunnels", func(s *controlpb.Status) { s.Merged, s.Publication = nil, nil }, "[!] leaseset: none signed by this leader yet: no member has reported tunnels"},
		{"no LeaseSet and no publisher", func(s *controlpb.Status) {
			s.Merged, s.Publication, s.Frontends[0].Leases, s.Frontends[1].Up = nil, nil, []*controlpb.Lease{{}}, false
		}, "[!] leaseset: none signed by this leader yet: no publisher is connected with a working router"},
		{"a new leader", func(s *controlpb.Status) {
			s.Merged, s.Publication, s.Frontends[0].Leases = nil, nil, []*controlpb.Lease{{}}
		}, "[!] leaseset: none signed by this leader yet: one is due within half a minute"},
		{"expired", func(s *controlpb.Status) { s.Merged.Expires = now.Unix() }, "[!] leaseset: the published LeaseSet has expired"},
	} {
		s := published()
		c.edit(s)
		var lines []string
		for _, check := range LeaderChecks(s, now) {
			lines = append(lines, check.String())
		}
		if text := strings.Join(lines, "\n"); !strings.Contains(text, c.line) {
			t.Errorf("%s: want %q in\n%s", c.name, c.line, text)
		}
	}
}
