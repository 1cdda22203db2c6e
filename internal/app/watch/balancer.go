package watch

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/cluster"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/app/admin"
)

// A BalancerStatus is the status of a balancer, as JSON has it.
type BalancerStatus struct {
	Name        string         `json:"name"`
	Address     string         `json:"address"`
	Destination string         `json:"destination"` // b32
	Office      string         `json:"office"`      // its part in the leadership, or the reason for none
	Able        bool           `json:"able"`
	Leader      string         `json:"leader"` // empty: it knows of none
	Voters      int            `json:"voters"`
	IssuedTerm  uint64         `json:"issued_term"`
	IssuedSeq   uint64         `json:"issued_seq"`
	Cluster     *ClusterStatus `json:"cluster"` // null if another balancer leads
}

// Balancer makes checks, metrics and status of a balancer.
func Balancer(s cluster.Status, destination string, now time.Time) *admin.Snapshot {
	status := BalancerStatus{
		Name: s.Name, Address: s.Address, Destination: destination, Office: s.Office, Able: s.Able, Leader: s.Leader,
		Voters: s.Voters, IssuedTerm: s.Issued.LastTerm, IssuedSeq: s.Issued.LastSeq,
	}
	shown := &admin.Snapshot{Role: admin.RoleBalancer, Name: s.Name}
	shown.Brief = s.Office + Brief(s.Working.GetMerged(), now)
	checkBalancer(shown, s)
	measureBalancer(shown, s)
	if s.Working != nil {
		known := ClusterStatusOf(s.Working, now)
		status.Cluster = &known
		shown.Checks = append(shown.Checks, LeaderChecks(s.Working, now)...)
		measureLeader(shown, s.Working, s.Added)
		measureBackends(shown, s.Working)
	}
	addDestinations(shown, status.Cluster, s, now)
	shown.Status = status
	return shown
}

// Brief describes the merged LeaseSet in a few words, to be put behind others; "" if there is
// none.
func Brief(m *controlpb.LeaseSetStatus, now time.Time) string {
	if m == nil {
		return ""
	}
	age := max(0, now.Sub(time.Unix(m.GetPublished(), 0))).Round(time.Second)
	return fmt.Sprintf(", %d leases of %d routers, LeaseSet %v old", m.GetLeases(), m.GetRouters(), age)
}

func checkBalancer(shown *admin.Snapshot, s cluster.Status) {
	shown.Need("member", s.Member, "of the cluster", "not a member of the cluster")
	shown.Need("keys", s.Able, "held: it can lead", s.Office)
	shown.Need("leader", s.Leader != "", s.Leader, "none is known: a majority of the voters cannot be reached")
}

func measureBalancer(shown *admin.Snapshot, s cluster.Status) {
	admin.MeasureIf(shown, "onelease_balancer_able", s.Able)
	admin.MeasureIf(shown, "onelease_balancer_leads", s.Leads)
	admin.MeasureIf(shown, "onelease_balancer_leader_known", s.Leader != "")
	admin.Measure(shown, "onelease_balancer_voters", s.Voters)
	admin.Measure(shown, "onelease_balancer_issued_seq", s.Issued.LastSeq)
	admin.Measure(shown, "onelease_balancer_issued_term", s.Issued.LastTerm)
	admin.Measure(shown, "onelease_balancer_key_epoch", s.Issued.Epoch)
	if s.Generation > 0 {
		admin.MeasureTime(shown, "onelease_balancer_generation_timestamp_seconds", time.UnixMilli(int64(s.Generation)))
	}
}

// MeasureLeader adds the metrics of a balancer that leads.
func MeasureLeader(shown *admin.Snapshot, s *controlpb.Status) { measureLeader(shown, s, nil) }

func measureLeader(shown *admin.Snapshot, s *controlpb.Status, added []cluster.DestinationStatus) {
	// Alerts that predate added Destinations must fire for those too.
	unreachable := slices.ContainsFunc(added, func(d cluster.DestinationStatus) bool { return d.Working.GetUnreachable() != "" })
	admin.Measure(shown, "onelease_balancer_publishes_total", s.GetPublishes())
	admin.MeasureIf(shown, "onelease_balancer_reachable", s.GetUnreachable() == "" && !unreachable)
	admin.MeasureIf(shown, "onelease_balancer_own_routers", s.GetOwnRouters())
	if ms := s.GetRefugeUntilMs(); ms != 0 {
		admin.MeasureTime(shown, "onelease_balancer_refuge_until_timestamp_seconds", time.UnixMilli(ms))
	}
	if m := s.GetMerged(); m != nil {
		admin.Measure(shown, "onelease_balancer_leaseset_leases", m.GetLeases())
		admin.Measure(shown, "onelease_balancer_leaseset_routers", m.GetRouters())
		admin.MeasureTime(shown, "onelease_balancer_leaseset_published_timestamp_seconds", time.Unix(m.GetPublished(), 0))
		admin.MeasureTime(shown, "onelease_balancer_leaseset_expires_timestamp_seconds", time.Unix(m.GetExpires(), 0))
	}
	admin.Measure(shown, "onelease_balancer_publishers_given", len(s.GetPublication().GetTakenBy()))
	if n := s.GetNetDb(); n != nil {
		admin.MeasureIf(shown, "onelease_balancer_netdb_found", n.GetFound())
		admin.Measure(shown, "onelease_balancer_netdb_misses", n.GetMisses())
		admin.MeasureTime(shown, "onelease_balancer_netdb_looked_timestamp_seconds", time.UnixMilli(n.GetAtMs()))
	}
	for _, f := range s.GetFrontends() {
		measureFrontendOf(shown, f)
		admin.MeasureIf(shown, "onelease_balancer_frontend_usable", f.GetAttached() && f.GetUp() && uselessBecause(s, f) == "", f.GetName())
	}
}

// measureFrontendOf adds the leader's metrics of a frontend.
func measureFrontendOf(shown *admin.Snapshot, f *controlpb.FrontendStatus) {
	name := f.GetName()
	admin.MeasureIf(shown, "onelease_balancer_frontend_attached", f.GetAttached(), name)
	admin.MeasureIf(shown, "onelease_balancer_frontend_router_up", f.GetUp(), name)
	admin.MeasureIf(shown, "onelease_balancer_frontend_draining", f.GetDraining(), name)
	admin.Measure(shown, "onelease_balancer_frontend_leases", len(f.GetLeases()), name)
	admin.Measure(shown, "onelease_balancer_frontend_installed_seq", f.GetInstalledSeq(), name)
	admin.Measure(shown, "onelease_balancer_frontend_listed", f.GetListed(), name)
	if off := ClockOff(f); off != nil {
		admin.MeasureSeconds(shown, "onelease_balancer_frontend_clock_offset_seconds", *off, name)
	}
	if end := lastEnd(f.GetLeases()); end != 0 {
		admin.MeasureTime(shown, "onelease_balancer_frontend_tunnels_end_timestamp_seconds", time.UnixMilli(end), name)
	}
}

// lastEnd is when the last of the tunnels ends, in ms since 1970; 0 without any.
func lastEnd(leases []*controlpb.Lease) (end int64) {
	for _, l := range leases {
		end = max(end, l.GetEndMs())
	}
	return end
}

const (
	// installTime is how long a publisher may take to give its router a LeaseSet.
	installTime = 10 * time.Second
	// lookedTime is how long the last success may be ago while lookups in the netDB fail.
	lookedTime = 5 * time.Minute
	// clockSlack is how far a frontend's clock may be off, as balancers tolerate it.
	clockSlack = 5 * time.Second
)

// LeaderChecks returns checks of the Destination, by its leader's status. All are advisory, since
// none is about the leader itself.
func LeaderChecks(s *controlpb.Status, now time.Time) []admin.Check {
	var shown admin.Snapshot
	shown.Advise("reachable", s.GetUnreachable() == "", "new visitors can be served", s.GetUnreachable())
	if checkBackends(&shown, s); earlierOwner(s) {
		return shown.Checks
	}
	checkLeaseSet(&shown, s, now)
	checkPublication(&shown, s, now)
	checkNetDB(&shown, s, now)
	checkFrontends(&shown, s)
	checkClocks(&shown, s.GetFrontends())
	return shown.Checks
}

func checkLeaseSet(shown *admin.Snapshot, s *controlpb.Status, now time.Time) {
	m := s.GetMerged()
	if m == nil && s.GetOwnRouters() {
		shown.Advise("leaseset", s.GetUnreachable() == "", "that of the previous leader", "none signed by this leader yet")
		return
	}
	if m == nil {
		shown.Advise("leaseset", false, "", "none signed by this leader yet: "+unsigned(s.GetFrontends()))
		return
	}
	expires := time.Unix(m.GetExpires(), 0)
	shown.Advise("leaseset", now.Before(expires), fmt.Sprintf("leases %d, routers %d, expires in %s", m.GetLeases(), m.GetRouters(), left(expires, now)),
		"the merged one has expired, and no new one could be signed")
}

// unsigned says why a leader has signed no merged LeaseSet yet.
func unsigned(frontends []*controlpb.FrontendStatus) string {
	tunnels := func(f *controlpb.FrontendStatus) bool { return f.GetMember() && len(f.GetLeases()) > 0 }
	publishes := func(f *controlpb.FrontendStatus) bool { return f.GetPublisher() && f.GetAttached() && f.GetUp() }
	switch {
	case !slices.ContainsFunc(frontends, tunnels):
		return "no member has reported tunnels"
	case !slices.ContainsFunc(frontends, publishes):
		return "no publisher is attached and has its router"
	}
	return "it is due within half a minute"
}

// checkPublication checks that each publisher's router holds the last LeaseSet. No router says
// whether it has published it.
func checkPublication(shown *admin.Snapshot, s *controlpb.Status, now time.Time) {
	p := s.GetPublication()
	if p == nil {
		return // as checkLeaseSet says
	}
	since := ago(p.GetAtMs(), now)
	if len(p.GetPublishers()) == 0 {
		shown.Advise("publication", false, "", "no publisher is attached and has its router: nothing was published for "+since.String())
		return
	}
	var waiting []string
	for _, name := range p.GetPublishers() {
		if !slices.Contains(p.GetTakenBy(), name) {
			waiting = append(waiting, name)
		}
	}
	text := fmt.Sprintf("%v ago, given to the routers of %s", since, orElse(strings.Join(p.GetTakenBy(), ", "), "none yet"))
	shown.Advise("publication", len(waiting) == 0 || since < installTime, text,
		fmt.Sprintf("%s; not to those of %s: see their errors", text, strings.Join(waiting, ", ")))
}

func checkNetDB(shown *admin.Snapshot, s *controlpb.Status, now time.Time) {
	n := s.GetNetDb()
	if n == nil {
		shown.Advise("netdb", true, "not looked up yet", "")
		return
	}
	last := "never by this leader"
	if n.GetFoundMs() != 0 {
		last = ago(n.GetFoundMs(), now).String() + " ago"
	}
	asked := fmt.Sprintf("%s, %v ago", n.GetBy(), ago(n.GetAtMs(), now))
	switch {
	case n.GetError() != "":
		known := n.GetFoundMs() != 0 && ago(n.GetFoundMs(), now) < lookedTime
		text := fmt.Sprintf("not known; found last: %s; %s could not look: %s", last, asked, n.GetError())
		shown.Advise("netdb", known, text, text)
	case n.GetFound():
		shown.Advise("netdb", true, "found by "+asked, "")
	default:
		text := fmt.Sprintf("not found, last by %s; lookups: %d; found last: %s", asked, n.GetMisses(), last)
		shown.Advise("netdb", n.GetMisses() < balancer.MissesUntilGone, text, text+": new visitors cannot connect; check that a publisher has its router, and run onelease doctor")
	}
}

func checkFrontends(shown *admin.Snapshot, s *controlpb.Status) {
	var bad []string
	frontends := s.GetFrontends()
	for _, f := range frontends {
		switch {
		case !f.GetAttached():
			bad = append(bad, f.GetName()+" is away")
		case !f.GetUp():
			bad = append(bad, f.GetName()+" has no router")
		case uselessBecause(s, f) != "":
			bad = append(bad, f.GetName()+": "+uselessBecause(s, f))
		}
	}
	text := fmt.Sprintf("%d of %d are attached and have their router", len(frontends)-len(bad), len(frontends))
	shown.Advise("frontends", len(bad) == 0 && len(frontends) > 0, text, strings.Join(append([]string{text}, bad...), "; "))
}

// uselessBecause returns why visitors cannot use an Onelease router that is up, or "".
func uselessBecause(s *controlpb.Status, f *controlpb.FrontendStatus) string {
	switch {
	case !s.GetOwnRouters() || !f.GetUp():
		return ""
	case f.GetError() != "":
		return f.GetError()
	case f.GetSuspected():
		return "it does not answer the owner"
	case !f.GetServing() && !f.GetDraining() && len(f.GetLeases()) == 0:
		return "it has no tunnels"
	}
	return ""
}

func checkClocks(shown *admin.Snapshot, frontends []*controlpb.FrontendStatus) {
	var bad []string
	for _, f := range frontends {
		if off := ClockOff(f); off != nil && off.Abs() >= clockSlack {
			bad = append(bad, fmt.Sprintf("%s's is %+.1f s off", f.GetName(), off.Seconds()))
		}
	}
	shown.Advise("clocks", len(bad) == 0, fmt.Sprintf("the frontends' are within %v of the leader's", clockSlack),
		strings.Join(bad, ", ")+" from the leader's: check NTP on all machines")
}

// ClockOff is how far a frontend's clock is ahead of the leader's, nil if not known.
func ClockOff(f *controlpb.FrontendStatus) *time.Duration {
	if !f.GetAttached() || !f.GetClockKnown() {
		return nil
	}
	off := time.Duration(f.GetClockOffMs()) * time.Millisecond
	return &off
}

// ago is how long ago that was, in whole seconds.
func ago(ms int64, now time.Time) time.Duration {
	return max(0, now.Sub(time.UnixMilli(ms)).Round(time.Second))
}
