package rolestatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/stock"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// A BalancerStatus is the status of a balancer, in its JSON form.
type BalancerStatus struct {
	Name        string         `json:"name"`
	Address     string         `json:"address"`
	Destination string         `json:"destination"` // b32
	Office      string         `json:"office"`      // its leadership state, or why it cannot lead
	Able        bool           `json:"able"`
	Leader      string         `json:"leader"` // empty if unknown
	Voters      int            `json:"voters"`
	IssuedTerm  uint64         `json:"issued_term"`
	IssuedSeq   uint64         `json:"issued_seq"`
	Cluster     *ClusterStatus `json:"cluster"` // null if another balancer leads
	Overview    *Overview      `json:"overview,omitempty"`
}

// BalancerNode returns the checks, metrics and status of a running balancer and of its cluster.
func BalancerNode(node *controlplane.Node, now time.Time) *admin.Snapshot {
	snap := Balancer(withoutRetired(node.Status(), roster.Retired(node.Nodes())), node.Destination(), now)
	status := snap.Status.(BalancerStatus)
	add := AddCluster
	if status.Cluster != nil {
		add = addNodes
	}
	status.Overview = add(snap, node.Nodes(), now)
	status.Overview.MarkSelf(node.Name())
	excuseWitness(snap, newNodeList(node.Nodes()), node.Name())
	status.Overview.Qualify(snap)
	snap.Status = status
	return snap
}

// withoutRetired removes the retired Destinations from a status. Without the first it is like a follower's, whose
// node list has the state of the others.
func withoutRetired(s controlplane.Status, retired map[string]bool) controlplane.Status {
	s.Added = slices.DeleteFunc(slices.Clone(s.Added), func(d controlplane.DestinationStatus) bool { return retired[d.Name] })
	if retired[controlplane.FirstDestination] {
		s.Working = nil
	}
	return s
}

// excuseWitness passes the checks of the keys of a balancer that is meant to have none.
func excuseWitness(snap *admin.Snapshot, l nodeList, name string) {
	if !slices.Contains(l.machinesWith(l.isWitness), name) {
		return
	}
	for i, c := range snap.Checks {
		if c.Name == "keys" || c.Name == "destination-keys" {
			snap.Checks[i].OK = true
			snap.Checks[i].Text = "none; this witness only votes"
		}
	}
}

// Balancer returns the checks, metrics and status of a balancer, without the node list.
func Balancer(s controlplane.Status, destination string, now time.Time) *admin.Snapshot {
	status := BalancerStatus{
		Name:        s.Name,
		Address:     s.Address,
		Destination: destination,
		Office:      s.Office,
		Able:        s.Able,
		Leader:      s.Leader,
		Voters:      s.Voters,
		IssuedTerm:  s.Issued.LastTerm,
		IssuedSeq:   s.Issued.LastSeq,
	}
	snap := &admin.Snapshot{Role: admin.RoleBalancer, Name: s.Name}
	snap.Brief = s.Office + Brief(s.Working.GetMerged(), now)
	checkBalancer(snap, s)
	measureBalancer(snap, s)
	if s.Working != nil {
		clusterStatus := ClusterStatusOf(s.Working, now)
		status.Cluster = &clusterStatus
		snap.Checks = append(snap.Checks, LeaderChecks(s.Working, now)...)
		measureLeader(snap, s.Working, s.Added)
		measureBackends(snap, s.Working)
	}
	addDestinations(snap, status.Cluster, s, now)
	snap.Status = status
	return snap
}

// Brief describes the published LeaseSet in a few words, to be appended to another description. It
// returns "" if there is none.
func Brief(m *controlpb.LeaseSetStatus, now time.Time) string {
	if m == nil {
		return ""
	}
	age := max(0, now.Sub(time.Unix(m.GetPublished(), 0))).Round(time.Second)
	return fmt.Sprintf(", %d leases of %d routers, LeaseSet %v old", m.GetLeases(), m.GetRouters(), age)
}

func checkBalancer(snap *admin.Snapshot, s controlplane.Status) {
	snap.Need("member", s.Member, "of the cluster", "not a member of the cluster")
	snap.Need("keys", s.Able, "unlocked; this balancer can lead", s.Office)
	snap.Need("leader", s.Leader != "", s.Leader, "none is known: a majority of the voters cannot be reached")
}

func measureBalancer(snap *admin.Snapshot, s controlplane.Status) {
	admin.MeasureIf(snap, "onelease_balancer_able", s.Able)
	admin.MeasureIf(snap, "onelease_balancer_leads", s.Leads)
	admin.MeasureIf(snap, "onelease_balancer_leader_known", s.Leader != "")
	admin.Measure(snap, "onelease_balancer_voters", s.Voters)
	admin.Measure(snap, "onelease_balancer_issued_seq", s.Issued.LastSeq)
	admin.Measure(snap, "onelease_balancer_issued_term", s.Issued.LastTerm)
	admin.Measure(snap, "onelease_balancer_key_epoch", s.Issued.Epoch)
	if s.Generation > 0 {
		admin.MeasureTime(snap, "onelease_balancer_generation_timestamp_seconds", time.UnixMilli(int64(s.Generation)))
	}
}

// MeasureLeader adds the metrics of the leader.
func MeasureLeader(snap *admin.Snapshot, s *controlpb.Status) { measureLeader(snap, s, nil) }

func measureLeader(snap *admin.Snapshot, s *controlpb.Status, added []controlplane.DestinationStatus) {
	// onelease_balancer_reachable covers all Destinations, so that alerts written for a single
	// Destination also fire for added ones.
	unreachable := slices.ContainsFunc(added, func(d controlplane.DestinationStatus) bool { return d.Working.GetUnreachable() != "" })
	admin.Measure(snap, "onelease_balancer_publishes_total", s.GetPublishes())
	admin.MeasureUp(snap, "onelease_balancer_reachable", s.GetUnreachable() == "" && !unreachable, s.GetPaused() && !unreachable)
	admin.MeasureIf(snap, "onelease_balancer_own_routers", s.GetOwnRouters())
	measureReplicas(snap, s)
	if ms := s.GetRefugeUntilMs(); ms != 0 {
		admin.MeasureTime(snap, "onelease_balancer_refuge_until_timestamp_seconds", time.UnixMilli(ms))
	}
	if m := s.GetMerged(); m != nil {
		admin.Measure(snap, "onelease_balancer_leaseset_leases", m.GetLeases())
		admin.Measure(snap, "onelease_balancer_leaseset_routers", m.GetRouters())
		admin.MeasureTime(snap, "onelease_balancer_leaseset_published_timestamp_seconds", time.Unix(m.GetPublished(), 0))
		admin.MeasureTime(snap, "onelease_balancer_leaseset_expires_timestamp_seconds", time.Unix(m.GetExpires(), 0))
	}
	admin.Measure(snap, "onelease_balancer_publishers_given", len(s.GetPublication().GetTakenBy()))
	if n := s.GetNetDb(); n != nil {
		admin.MeasureIf(snap, "onelease_balancer_netdb_found", n.GetFound())
		admin.Measure(snap, "onelease_balancer_netdb_misses", n.GetMisses())
		admin.MeasureTime(snap, "onelease_balancer_netdb_looked_timestamp_seconds", time.UnixMilli(n.GetAtMs()))
	}
	for _, f := range s.GetFrontends() {
		measureFrontendOf(snap, f)
		admin.MeasureIf(snap, "onelease_balancer_frontend_usable", f.GetAttached() && f.GetUp() && roster.RouterProblem(s, f) == "", f.GetName())
	}
}

// measureFrontendOf adds the leader's metrics of a frontend.
func measureFrontendOf(snap *admin.Snapshot, f *controlpb.FrontendStatus) {
	name := f.GetName()
	admin.MeasureIf(snap, "onelease_balancer_frontend_attached", f.GetAttached(), name)
	admin.MeasureIf(snap, "onelease_balancer_frontend_router_up", f.GetUp(), name)
	admin.MeasureIf(snap, "onelease_balancer_frontend_draining", f.GetDraining(), name)
	admin.Measure(snap, "onelease_balancer_frontend_leases", len(f.GetLeases()), name)
	admin.Measure(snap, "onelease_balancer_frontend_installed_seq", f.GetInstalledSeq(), name)
	admin.Measure(snap, "onelease_balancer_frontend_listed", f.GetListed(), name)
	if off := ClockOff(f); off != nil {
		admin.MeasureSeconds(snap, "onelease_balancer_frontend_clock_offset_seconds", *off, name)
	}
	if end := lastEnd(f.GetLeases()); end != 0 {
		admin.MeasureTime(snap, "onelease_balancer_frontend_tunnels_end_timestamp_seconds", time.UnixMilli(end), name)
	}
}

// lastEnd returns when the last of the tunnels expires, in ms since 1970, or 0 if there are none.
func lastEnd(leases []*controlpb.Lease) (end int64) {
	for _, l := range leases {
		end = max(end, l.GetEndMs())
	}
	return end
}

const (
	// installTimeout is how long a publisher may take to install a LeaseSet in its router.
	installTimeout = 10 * time.Second
	// maxLookupAge is how old the last successful netDB lookup may be while lookups fail with
	// errors.
	maxLookupAge = 5 * time.Minute
	// maxClockOffset is the largest offset of a frontend's clock that balancers tolerate.
	maxClockOffset = 5 * time.Second
)

// LeaderChecks returns the checks of the Destination, based on its leader's status. All are
// advisory, since none is about the leader itself.
func LeaderChecks(s *controlpb.Status, now time.Time) []admin.Check {
	reachable := admin.Reachable(roster.CauseOf(s), s.GetUnreachable())
	reachable.Advisory = true
	snap := admin.Snapshot{Checks: []admin.Check{reachable}}
	checkChoice(&snap, s)
	checkReplicas(&snap, s)
	checkBackends(&snap, s)
	valid, text := publishedLeaseSet(s, now)
	snap.Advise("leaseset", valid, text, text)
	checkPublication(&snap, s, now)
	checkNetDB(&snap, s, now)
	if ms := s.GetForeignFoundMs(); ms != 0 {
		snap.Advise("duplicate", false, "", fmt.Sprintf(
			"%v ago the netDB had a newer LeaseSet that another program signed with this site's key, and visitors go there: stop the other cluster, site or server tunnel", ago(ms, now)))
	}
	checkFrontends(&snap, s)
	checkClocks(&snap, s)
	return snap.Checks
}

// publishedLeaseSet reports whether the published LeaseSet is valid, and describes it.
func publishedLeaseSet(s *controlpb.Status, now time.Time) (valid bool, text string) {
	m := s.GetMerged()
	expires := time.Unix(m.GetExpires(), 0)
	switch {
	case m == nil && !s.GetOwnRouters():
		return false, "none signed by this leader yet: " + unsignedReason(s.GetFrontends())
	case m == nil && s.GetUnreachable() != "":
		return false, "none signed by this leader yet"
	case m == nil:
		return true, "signed by the previous leader"
	case !now.Before(expires):
		return false, "the published LeaseSet has expired, and no new one could be signed"
	}
	return true, fmt.Sprintf("leases %d, routers %d, expires in %s", m.GetLeases(), m.GetRouters(), timeLeft(expires, now))
}

// unsignedReason returns why a leader has not signed a LeaseSet for publication yet.
func unsignedReason(frontends []*controlpb.FrontendStatus) string {
	hasTunnels := func(f *controlpb.FrontendStatus) bool { return f.GetMember() && len(f.GetLeases()) > 0 }
	publishes := func(f *controlpb.FrontendStatus) bool { return f.GetPublisher() && f.GetAttached() && f.GetUp() }
	switch {
	case !slices.ContainsFunc(frontends, hasTunnels):
		return "no member has reported tunnels"
	case !slices.ContainsFunc(frontends, publishes):
		return "no publisher is connected with a working router"
	}
	return "one is due within half a minute"
}

// checkPublication checks that each publisher's router has installed the last LeaseSet. Routers do
// not report whether they have published it.
func checkPublication(snap *admin.Snapshot, s *controlpb.Status, now time.Time) {
	p := s.GetPublication()
	if p == nil {
		return // checkLeaseSet reports this
	}
	age := ago(p.GetAtMs(), now)
	if len(p.GetPublishers()) == 0 {
		snap.Advise("publication", false, "", "no publisher is connected with a working router: nothing was published for "+age.String())
		return
	}
	var waiting []string
	for _, name := range p.GetPublishers() {
		if !slices.Contains(p.GetTakenBy(), name) {
			waiting = append(waiting, name)
		}
	}
	text := fmt.Sprintf("%v ago, installed in the routers of %s", age, cmp.Or(strings.Join(p.GetTakenBy(), ", "), "none yet"))
	snap.Advise("publication", len(waiting) == 0 || age < installTimeout, text,
		fmt.Sprintf("%s; not in those of %s: see their errors", text, strings.Join(waiting, ", ")))
}

func checkNetDB(snap *admin.Snapshot, s *controlpb.Status, now time.Time) {
	n := s.GetNetDb()
	if n == nil {
		snap.Advise("netdb", true, "not looked up yet", "")
		return
	}
	last := "never by this leader"
	if n.GetFoundMs() != 0 {
		last = ago(n.GetFoundMs(), now).String() + " ago"
	}
	lookup := fmt.Sprintf("%s, %v ago", n.GetBy(), ago(n.GetAtMs(), now))
	switch {
	case n.GetError() != "" && n.GetMisses() < stock.MissesUntilGone:
		foundRecently := n.GetFoundMs() != 0 && ago(n.GetFoundMs(), now) < maxLookupAge
		text := fmt.Sprintf("unknown; last found: %s; the lookup by %s failed: %s", last, lookup, n.GetError())
		snap.Advise("netdb", foundRecently, text, text)
	case n.GetFound():
		snap.Advise("netdb", true, "found by "+lookup, "")
	default:
		text := fmt.Sprintf("not found, last by %s; lookups: %d; last found: %s", lookup, n.GetMisses(), last)
		snap.Advise("netdb", n.GetMisses() < stock.MissesUntilGone, text, text+": new visitors cannot connect; check that a publisher's router is up, and run onelease doctor")
	}
}

func checkFrontends(snap *admin.Snapshot, s *controlpb.Status) {
	var problems []string
	frontends := s.GetFrontends()
	for _, f := range frontends {
		switch {
		case !f.GetAttached():
			problems = append(problems, f.GetName()+" is disconnected")
		case !f.GetUp():
			problems = append(problems, f.GetName()+" has no router")
		case roster.RouterProblem(s, f) != "":
			problems = append(problems, f.GetName()+": "+roster.RouterProblem(s, f))
		}
	}
	text := fmt.Sprintf("%d of %d are connected with a working router", len(frontends)-len(problems), len(frontends))
	snap.Advise("frontends", len(problems) == 0 && len(frontends) > 0, text, strings.Join(append([]string{text}, problems...), "; "))
}

func checkClocks(snap *admin.Snapshot, s *controlpb.Status) {
	var problems []string
	var offsets []time.Duration
	for _, f := range s.GetFrontends() {
		off := ClockOff(f)
		if off == nil {
			continue
		}
		offsets = append(offsets, *off)
		if off.Abs() >= maxClockOffset {
			problems = append(problems, fmt.Sprintf("%s's clock is %+.1f s off", f.GetName(), off.Seconds()))
		}
	}
	problem := strings.Join(problems, ", ") + " from the leader's: check NTP on all machines"
	if common := commonOffset(offsets); common.Abs() >= maxClockOffset {
		problem = fmt.Sprintf("the clock of %s is %+.1f s off from those of most others: check NTP there", cmp.Or(s.GetLeaderName(), "the leader"), -common.Seconds())
	}
	snap.Advise("clocks", len(problems) == 0, fmt.Sprintf("the frontends' clocks are within %v of the leader's", maxClockOffset), problem)
}

// commonOffset returns the offset on which more than half of the clocks, and at least two, agree. It
// returns 0 if there is none.
func commonOffset(offsets []time.Duration) time.Duration {
	for _, candidate := range offsets {
		agreeing := 0
		for _, other := range offsets {
			if (other - candidate).Abs() < maxClockOffset {
				agreeing++
			}
		}
		if agreeing >= 2 && agreeing > len(offsets)/2 {
			return candidate
		}
	}
	return 0
}

// ClockOff returns how far a frontend's clock is ahead of the leader's, or nil if that is unknown.
func ClockOff(f *controlpb.FrontendStatus) *time.Duration {
	if !f.GetAttached() || !f.GetClockKnown() {
		return nil
	}
	off := time.Duration(f.GetClockOffMs()) * time.Millisecond
	return &off
}

// ago returns the time since ms, a Unix time in milliseconds, in whole seconds.
func ago(ms int64, now time.Time) time.Duration {
	return max(0, now.Sub(time.UnixMilli(ms)).Round(time.Second))
}
