package rolestatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/monitor/admin"
)

// checkChoice adds the check of a Destination that has data, or that one backend serves at a time.
func checkChoice(snap *admin.Snapshot, s *controlpb.Status) {
	if unsettled := s.GetUnsettled(); unsettled != nil {
		snap.Advise("replication", false, "", describeUnsettled(unsettled))
		return
	}
	if !s.GetExclusive() {
		return
	}
	text := describeChoice(s)
	problems := slices.Concat(listProblems(s), dataProblems(s))
	serves := s.GetOwner() != "" && !s.GetChoice().GetAwaited() && !s.GetChoice().GetLost()
	snap.Advise("chosen", serves && len(problems) == 0, text, strings.Join(append([]string{text}, problems...), "; "))
}

// describeUnsettled says why no machine is chosen for a site's data, and what to do.
func describeUnsettled(u *controlpb.UnsettledData) string {
	const choose = `run "onelease cluster choose MACHINE --drop data"`
	holders := strings.Join(u.GetHolders(), ", ")
	switch {
	case len(u.GetHolders()) > 1 && len(u.GetUnreported()) > 0:
		return "the site's data is split over " + holders + ", and " + strings.Join(u.GetUnreported(), ", ") +
			" may have more of it: start that before you choose a machine"
	case len(u.GetHolders()) > 1:
		return "the site's data is split over " + holders + ", each of which serves its own: merge it on one machine, and " + choose +
			"; if the files are a cache, set unmanaged-data instead"
	case len(u.GetUnreported()) > 0:
		return "no machine is chosen for the site's data until " + strings.Join(u.GetUnreported(), ", ") +
			" has reported its own: start that, since it may have the only copy"
	case holders != "":
		return holders + " has the site's data, and is about to be chosen"
	}
	return `no machine of the cluster has the site's data: run "onelease plugin restore" on one`
}

// describeChoice names the chosen backend, and the last move.
func describeChoice(s *controlpb.Status) (text string) {
	c := s.GetChoice()
	chosen := cmp.Or(c.GetChosen(), s.GetOwner())
	hasData := c.GetDataDirectories() > 0
	switch {
	case c.GetMissing():
		return "no machine serves: " + chosen + " had the site's data, and cannot show it, as after a lost volume or a return to a snapshot"
	case c.GetLost():
		return "no machine serves: the live copy was in a directory of " + chosen + " that the cluster no longer has"
	case isReplicated(s) && (c.GetAwaited() || s.GetGroup().GetHolder() != chosen):
		text = "no machine serves until one holds the replicated data"
	case c.GetAwaited() && hasData:
		text = "no machine serves until " + chosen + " returns, which has the site's data"
	case c.GetAwaited():
		text = "no machine serves until " + chosen + " returns, or another is chosen"
	case s.GetOwner() == "":
		text = "no machine serves"
	case hasData:
		text = chosen + " serves alone, since it has the site's data"
		if isReplicated(s) {
			text = chosen + " serves alone, since it holds the replicated data"
		}
		if list := s.GetPreference(); len(list) > 0 {
			text += "; the order of preference is " + strings.Join(list, ", ")
		}
	default:
		text = fmt.Sprintf("%s serves alone; the order of preference is %s", chosen, cmp.Or(strings.Join(s.GetPreference(), ", "), chosen))
	}

	if move := c.GetMove(); move != nil {
		text += "; it is moving to " + move.GetTo()
	}
	if from := c.GetMovedFrom(); from != "" && from != chosen { // a restore chooses the same name again
		at := time.Unix(c.GetMovedAt(), 0).UTC().Format(time.DateTime)
		text += fmt.Sprintf("; last moved from %s to %s at %s UTC, because %s", from, chosen, at, c.GetMoveReason())
	}
	return text
}

// dataProblems names the files on any machine that need the operator.
func dataProblems(s *controlpb.Status) (problems []string) {
	for _, b := range s.GetBackends() {
		placement := b.GetHealth().GetPlacement()
		if placement.GetUnmerged() {
			problems = append(problems, b.GetName()+" has files that may hold the only copy of a write: see onelease status there")
		}
		if file := placement.GetFirstFile(); file != "" {
			const format = "the site has no failover since a plugin wrote %[2]q, which %[1]s has, and which is in no backup: keep it in the state directory, and run onelease backup; " +
				"if that file is no data, set unmanaged-data, and apply with --drop data"
			problems = append(problems, fmt.Sprintf(format, b.GetName(), file))
		}
	}
	return problems
}

// listProblems compares the list in force with the machines and their own lists.
func listProblems(s *controlpb.Status) (problems []string) {
	if len(s.GetPreference()) == 0 && s.GetChoice().GetDataDirectories() > 0 {
		return nil
	}
	if s.GetChoice().GetUnstored() {
		problems = append(problems, "the cluster cannot store the list yet: upgrade and start all machines")
	}
	for _, name := range s.GetPreference() {
		if !slices.ContainsFunc(s.GetBackends(), func(b *controlpb.BackendStatus) bool { return b.GetName() == name }) {
			problems = append(problems, "one-at-a-time lists "+name+", which has not joined or lacks this site")
		}
	}

	var differing []string
	configured := false
	for _, b := range s.GetBackends() {
		own := b.GetHealth().GetPreference()
		configured = configured || len(own) > 0
		if b.GetAttached() && !slices.Equal(own, s.GetPreference()) {
			differing = append(differing, b.GetName())
		}
	}
	switch {
	case !configured:
		problems = append(problems, `no connected machine has one-at-a-time, which stays in force: set it again, or end it with "onelease cluster choose --all"`)
	case s.GetChoice().GetStandIn():
		problems = append(problems, s.GetChoice().GetChosen()+" stands in for a lost machine: put it in that one's place in one-at-a-time, on all machines")
	case len(differing) > 0:
		problems = append(problems, "one-at-a-time differs on "+strings.Join(differing, ", ")+": give all machines the same list, and remove those that are gone")
	}
	return problems
}
