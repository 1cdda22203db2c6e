package rolestatus

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// This file works out what the paths between the voters mean for the next election.

// A Path is the way from one voter to another.
type Path struct {
	From    string `json:"from"`
	To      string `json:"to"`
	Address string `json:"address"` // of To
}

// ableVoters returns the voters that can take part in an election.
func (l nodeList) ableVoters() []*nodepb.Node {
	return slices.DeleteFunc(slices.Clone(l.balancers), func(n *nodepb.Node) bool { return !roster.CanVote(n) })
}

// reaches reports whether a path counts as working.
func reaches(from, to *nodepb.Node) bool {
	return slices.Contains(from.GetPaths().GetReached(), to.GetName())
}

// areConnected requires both directions, since either voter may be the one that has to lead.
func areConnected(a, b *nodepb.Node) bool { return reaches(a, b) && reaches(b, a) }

// doubtfulPaths returns the paths between able voters that have failed, and those that have no result yet.
func (l nodeList) doubtfulPaths() (missing, unchecked []Path) {
	voters := l.ableVoters()
	for _, from := range voters {
		for _, to := range voters {
			path := Path{from.GetName(), to.GetName(), to.GetAddress()}
			switch {
			case from == to || reaches(from, to):
			case slices.Contains(from.GetPaths().GetUnreached(), to.GetName()):
				missing = append(missing, path)
			default:
				unchecked = append(unchecked, path)
			}
		}
	}
	return missing, unchecked
}

// canElect reports whether some voters are sure to elect a leader that can sign.
//
// One voter that reaches a majority is not enough: the others refuse it their votes if their logs are longer. So a
// group is needed in which each voter reaches a majority. The one with the longest log then wins, and if that is
// a witness, it must reach a voter with keys to hand over to.
func canElect(group []*nodepb.Node, majority int) bool {
	couldNotLead := func(candidate *nodepb.Node) bool {
		votes := 0
		reachesKeys := false
		for _, v := range group {
			if v == candidate || areConnected(candidate, v) {
				votes++
				reachesKeys = reachesKeys || !v.GetLocked()
			}
		}
		return votes < majority || !reachesKeys
	}

	if i := slices.IndexFunc(group, couldNotLead); i >= 0 {
		return canElect(without(group, i), majority)
	}
	return len(group) > 0
}

// survives reports whether voters can elect a leader after that many of them have failed, whichever they are.
func survives(voters []*nodepb.Node, majority, failures int) bool {
	if failures == 0 {
		return canElect(voters, majority)
	}
	for i := range voters {
		if !survives(without(voters, i), majority, failures-1) {
			return false
		}
	}
	return len(voters) > 0
}

func without(nodes []*nodepb.Node, i int) []*nodepb.Node {
	return slices.Concat(nodes[:i], nodes[i+1:])
}

// maxSearchedFailures is what seven voters tolerate. The search takes exponential time, so it goes no further.
const maxSearchedFailures = 3

// limitByPaths lowers a result of tolerance to what the paths between the voters allow.
func (l nodeList) limitByPaths(o *Overview, tolerates int, limit string) (int, string) {
	doubts := describePaths(o.MissingPaths)
	if doubts == "" && len(o.UncheckedPaths) > 0 {
		first := o.UncheckedPaths[0]
		doubts = fmt.Sprintf("the path from %s to %s is not checked yet", first.From, first.To)
	}
	if doubts == "" {
		return tolerates, limit
	}

	spare := 0
	for spare < min(tolerates, maxSearchedFailures) && survives(l.ableVoters(), o.Voters/2+1, spare+1) {
		spare++
	}
	if spare == tolerates {
		return tolerates, limit
	}
	return spare, l.votersText(o.Voters) + ", but " + doubts
}

// describePaths returns a text such as "north cannot connect to west at 10.0.0.2:7660", or "" for no paths.
func describePaths(missing []Path) string {
	var clauses []string
	for _, p := range missing {
		clauses = append(clauses, fmt.Sprintf("%s cannot connect to %s at %s", p.From, p.To, p.Address))
	}
	return strings.Join(clauses, ", ")
}

// checkPaths warns of missing paths, even if the cluster has voters to spare.
func checkPaths(snap *admin.Snapshot, o *Overview) {
	if len(o.MissingPaths) > 0 {
		const advice = ": an election needs a path between each pair of voters; check the firewalls, the VPN, and that large packets pass (MTU)"
		snap.Advise("paths", false, "", describePaths(o.MissingPaths)+advice)
	}
}
