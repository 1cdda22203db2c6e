package upd

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/backendwatch"
	"github.com/onelease/onelease/internal/app/watch"
)

// memberSnapshot is like View.snapshotOf, for a site on a machine of a cluster. The site is ready
// while visitors can be served and this machine's backend can take part. A router of this machine
// that is down is only a warning, because those of other machines serve the site too.
func (s *Site) memberSnapshot(st *state) *admin.Snapshot {
	status := s.view.status(st, s.set)
	snap := &admin.Snapshot{Role: admin.RoleUp, Status: Status{Parts: status}, Brief: brief(st)}
	snap.Need("drain", !st.draining, "none", "shutting down; no new streams are accepted")
	backendwatch.Check(snap, st.Status)
	leaderKnown := st.Leader.GetLeader() && (st.Own == nil || st.Own.LeaderErr == nil)
	if st.Own == nil {
		checkStockReachable(snap, st, leaderKnown)
	}
	if leaderKnown {
		for _, c := range watch.LeaderChecks(st.Leader, st.at) {
			if !slices.ContainsFunc(snap.Checks, func(other admin.Check) bool { return other.Name == c.Name }) {
				snap.Checks = append(snap.Checks, c)
			}
		}
		watch.MeasureLeader(snap, st.Leader)
	}
	checkRouters(snap, st.Frontends)
	err := s.member.CheckTunnels()
	snap.Advise("policy", err == nil, "the cluster uses this machine's tunnel settings", fmt.Sprint(err))
	addParts(snap, st, s.set, status.Backend.Services)
	return snap
}

// checkStockReachable adds the check of whether visitors can be served on stock routers. Without a
// leader, that is so until the LeaseSets of this machine's frontends expire.
func checkStockReachable(snap *admin.Snapshot, st *state, leaderKnown bool) {
	if leaderKnown {
		snap.Need("reachable", st.Leader.GetUnreachable() == "", "new visitors can be served", st.Leader.GetUnreachable())
		return
	}
	var until time.Time
	if len(st.Frontends) > 0 {
		until = slices.MaxFunc(st.Frontends, func(a, b frontend.Status) int { return a.ServesUntil.Compare(b.ServesUntil) }).ServesUntil
	}
	snap.Need("reachable", st.at.Before(until), "no leader responds; visitors are served until "+until.UTC().Format("15:04:05Z"),
		cmp.Or(st.Leader.GetUnreachable(), "no leader responds, and no router of this machine has a current LeaseSet"))
}
