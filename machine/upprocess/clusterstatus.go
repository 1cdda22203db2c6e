package upprocess

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/backendstatus"
	"github.com/onelease/onelease/monitor/rolestatus"
)

// memberSnapshot is like View.snapshotOf, for a site on a machine of a cluster. The site is ready
// while visitors can be served and this machine's backend can take part. A router of this machine
// that is down is only a warning, because those of other machines serve the site too.
func (s *Site) memberSnapshot(st *state) *admin.Snapshot {
	status := s.view.status(st, s.set)
	tunnels, known := s.member.Tunnels()
	if known {
		status.Tunnels = &tunnels
	}
	leaderKnown := st.Leader.GetLeader() && (st.Own == nil || st.Own.LeaderErr == nil)
	if !leaderKnown {
		markUnknown(&status.Balancer)
	}
	snap := &admin.Snapshot{Role: admin.RoleUp, Status: Status{Parts: status}, Brief: brief(st)}
	snap.Need("drain", !st.draining, "none", "shutting down; no new streams are accepted")
	backendstatus.CheckMachine(snap, st.Status)
	if st.Own == nil {
		checkStockReachable(snap, st, leaderKnown)
	}
	if leaderKnown {
		for _, c := range rolestatus.LeaderChecks(st.Leader, st.at) {
			if !slices.ContainsFunc(snap.Checks, func(other admin.Check) bool { return other.Name == c.Name }) {
				snap.Checks = append(snap.Checks, c)
			}
		}
		rolestatus.MeasureLeader(snap, st.Leader)
		rolestatus.MeasureOwner(snap, st.Leader)
	} else if s.set.HasReplica() { // a takeover needs a leader
		admin.MeasureIf(snap, "onelease_data_survives_holder", false)
	}
	checkRouters(snap, st.Frontends)
	err := s.member.CheckTunnels()
	snap.Advise("policy", err == nil, "the cluster uses this machine's tunnel settings: "+tunnels.String(), fmt.Sprint(err))
	if s.config().ServeWithoutMajority {
		s.checkWithoutMajority(snap, st.Leader, leaderKnown)
	}
	addParts(snap, st, s.set, status.Backend.Services)
	if leaderKnown {
		snap.SetReach(backendstatus.ReachOf(st.Leader, st.Backend.Name, s.member.Host().Health(), snap.Checks, st.at))
	}
	return snap
}

// checkWithoutMajority adds the check of whether serve-without-majority would take effect. Without a leader, the check
// "majority" says whether it does.
func (s *Site) checkWithoutMajority(snap *admin.Snapshot, leader *controlpb.Status, leaderKnown bool) {
	if err := s.member.CaretakerConflict(); err != nil {
		snap.Advise("without-majority", false, "", fmt.Sprint("serve-without-majority has no effect: ", err))
		return
	}
	if !leaderKnown {
		return
	}

	var lacking []string
	for _, b := range leader.GetBackends() {
		if b.GetAttached() && b.GetHealth() != nil && !b.GetHealth().GetServesWithoutMajority() {
			lacking = append(lacking, b.GetName())
		}
	}
	snap.Advise("without-majority", len(lacking) == 0, "the site's owner would keep it up without a majority",
		"serve-without-majority is missing on "+strings.Join(lacking, ", ")+", and counts only on the machine that owns the site: set it on all")
}

// markUnknown removes the leadership and the states from the last status of a leader that no longer responds.
func markUnknown(s *rolestatus.ClusterStatus) {
	s.InOffice = false
	s.Leader = ""
	s.LeaderAddress = ""

	s.Frontends = []rolestatus.ClusterFrontend{}
	for i := range s.Backends {
		s.Backends[i].State = rolestatus.StateUnknown
		s.Backends[i].Error = ""
	}
}

// addCluster adds the checks and metrics of the whole cluster, and returns its description.
func (p *Process) addCluster(snap *admin.Snapshot, now time.Time) *rolestatus.Overview {
	node := p.machine.Node()
	overview := rolestatus.AddCluster(snap, node.Nodes(), now)
	overview.MarkSelf(node.Name())
	admin.MeasureIf(snap, "onelease_balancer_leads", overview.Leader == node.Name())
	dropConsequences(snap, overview)
	requireMajority(snap)
	switch err := node.Store().DiskError(); {
	case errors.Is(err, disk.ErrHung):
		snap.Need("disk", false, "", "this machine "+roster.DiskProblem(err))
	case err != nil && overview.Tolerates == nil: // otherwise the check "machines" has it
		snap.Advise("disk", false, "", "this machine "+roster.DiskProblem(err))
	}
	if warning := p.machine.OtherClusterWarning(); warning != "" {
		snap.Advise("other-cluster", false, "", warning)
	}
	// Their LeaseSet names tunnels that were lost with the machines, and no router can tell them so.
	if until := p.machine.Recovered().Add(i2p.MaxLeaseSetLife); now.Before(until) {
		snap.Advise("returning-visitors", false, "", "visitors from before the recovery may not find the site until "+until.UTC().Format("15:04:05Z")+
			", when their copy of its LeaseSet has expired; new visitors are not affected, and nothing needs to be done")
	}
	return overview
}

// requireMajority makes a machine without a majority not ready. Nobody can unlist the leases of the
// machines that it does not reach, so visitors fail long before the LeaseSet expires.
func requireMajority(snap *admin.Snapshot) {
	for i, c := range snap.Checks {
		if c.Name == "majority" {
			snap.Checks[i].Advisory = false
		}
	}
}

// roleChecks are the checks that describe the other machines' roles one by one.
var roleChecks = []string{"balancers", "frontends", "backends", "all-routers", "all-frontends"}

// dropConsequences removes the warnings that only repeat what the check "machines" says, so that
// one lost machine is one warning. overview is nil without a cluster.
func dropConsequences(snap *admin.Snapshot, overview *rolestatus.Overview) {
	if overview == nil || overview.Tolerates == nil {
		return
	}
	if !slices.ContainsFunc(overview.Machines, func(m rolestatus.Machine) bool { return m.State != rolestatus.StateUp }) {
		return
	}
	snap.Checks = slices.DeleteFunc(snap.Checks, func(c admin.Check) bool {
		return !c.OK && c.Advisory && slices.Contains(roleChecks, c.Name)
	})
}

// checkStockReachable adds the check of whether visitors can be served on stock routers. Without a
// leader, that is so until the LeaseSets of this machine's frontends expire.
func checkStockReachable(snap *admin.Snapshot, st *state, leaderKnown bool) {
	if leaderKnown {
		snap.NeedReachable(roster.CauseOf(st.Leader), st.Leader.GetUnreachable())
		return
	}
	var until time.Time
	if len(st.Frontends) > 0 {
		until = slices.MaxFunc(st.Frontends, func(a, b frontend.Status) int { return a.ServesUntil.Compare(b.ServesUntil) }).ServesUntil
	}
	snap.Need("reachable", st.at.Before(until), "no leader responds; visitors are served until "+until.UTC().Format("15:04:05Z"),
		cmp.Or(st.Leader.GetUnreachable(), "no leader responds, and no router of this machine has a current LeaseSet"))
}
