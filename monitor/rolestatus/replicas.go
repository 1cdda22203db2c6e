package rolestatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/monitor/admin"
)

// This file says whether a site with replicate-data would survive the loss of its holder.

func groupReportOf(b *controlpb.BackendStatus) *controlpb.GroupReport {
	return b.GetHealth().GetPlacement().GetGroup()
}

func isReplicated(s *controlpb.Status) bool {
	return s.GetGroup().GetState() != controlpb.Group_STATE_DISSOLVED
}

// wantsReplicas reports whether a site is replicated, or any of its machines has replicate-data.
func wantsReplicas(s *controlpb.Status) bool {
	hasKey := func(b *controlpb.BackendStatus) bool { return groupReportOf(b).GetWanted() != "" }
	return isReplicated(s) || slices.ContainsFunc(s.GetBackends(), hasKey)
}

// exposureOf returns why a site that wantsReplicas would not survive its holder, or "".
func exposureOf(s *controlpb.Status) string {
	if !isReplicated(s) {
		return "its data is not replicated yet"
	}
	return s.GetGroup().GetExposure()
}

// holderReportOf returns nil unless a machine holds the replicated data.
func holderReportOf(s *controlpb.Status) *controlpb.GroupReport {
	for _, b := range s.GetBackends() {
		if b.GetName() == s.GetGroup().GetHolder() {
			return groupReportOf(b)
		}
	}
	return nil
}

func checkReplicas(snap *admin.Snapshot, s *controlpb.Status) {
	if !wantsReplicas(s) {
		return
	}

	machine := cmp.Or(s.GetGroup().GetHolder(), s.GetChoice().GetChosen(), "its machine")
	if isReplicated(s) && s.GetGroup().GetHolder() == "" {
		machine = "a further machine"
	}
	exposure := exposureOf(s)
	parts := []string{"the site would survive the loss of " + machine}
	if exposure != "" {
		parts[0] = fmt.Sprintf("the site would not survive the loss of %s, since %s", machine, exposure)
	}

	problems := replicaProblems(s)
	parts = slices.Concat(parts, problems, describeHolder(holderReportOf(s)))
	text := strings.Join(parts, "; ")
	snap.Advise("replicas", exposure == "" && len(problems) == 0, text, text)
}

func replicaProblems(s *controlpb.Status) (problems []string) {
	for _, b := range s.GetBackends() {
		report := groupReportOf(b)
		switch {
		case report.GetProblem() != "":
			problems = append(problems, b.GetName()+": "+report.GetProblem())
		case b.GetAttached() && !b.GetForeign() && report == nil:
			problems = append(problems, b.GetName()+" cannot replicate: run onelease up of 0.14 or later there")
		case b.GetAttached() && report.GetWanted() == "" && report != nil:
			problems = append(problems, "replicate-data is not in force on "+b.GetName()+", but the data is replicated while any machine has that key")
		}
		if report.GetTooLarge() {
			problems = append(problems, "the data has outgrown 2 GiB or 50,000 names, so that a takeover may be slow: see docs/replication.md#limits")
		}
	}
	return problems
}

// describeHolder names the copies, and what they cost.
func describeHolder(r *controlpb.GroupReport) (parts []string) {
	var names []string
	for _, m := range r.GetMembers() {
		if m.GetCurrent() {
			names = append(names, m.GetName())
		}
	}
	if len(names) > 0 {
		slices.Sort(names)
		parts = append(parts, "current copies: "+strings.Join(names, ", "))
	}
	if r.GetBusiest() != "" {
		parts = append(parts, fmt.Sprintf("changes: %s a day, most recently in %q", quantity.Bytes(r.GetDailyBytes()), r.GetBusiest()))
	}
	return parts
}

func measureReplicas(snap *admin.Snapshot, s *controlpb.Status) {
	if !wantsReplicas(s) {
		return
	}

	holder := holderReportOf(s)
	admin.MeasureIf(snap, "onelease_data_survives_holder", exposureOf(s) == "")
	admin.MeasureIf(snap, "onelease_data_too_large", holder.GetTooLarge())
	admin.Measure(snap, "onelease_data_daily_bytes", holder.GetDailyBytes())
}
