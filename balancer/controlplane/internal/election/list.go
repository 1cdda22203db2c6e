package election

import (
	"slices"

	"github.com/onelease/onelease/raftstate/ledger"
)

// IsListed reports whether the stored one-at-a-time lets a backend be chosen. For a site with data, it only limits
// the targets of a command.
func (e *Election) IsListed(name string) bool {
	c := e.Choice
	if len(c.Machines) == 0 {
		return name == c.Chosen || c.HasData()
	}
	return slices.Contains(c.Machines, name) || (name == c.Chosen && c.HasData() && !c.Lost)
}

// Configured returns the Choice with the candidates' settings applied. One backend can make them stricter,
// but it takes all to relax them, and a backend without the settings changes nothing.
func (e *Election) Configured() ledger.Choice {
	choice := e.Choice
	configured := slices.DeleteFunc(slices.Clone(e.Candidates), func(c *Candidate) bool { return len(c.List) == 0 })
	if len(configured) == 0 {
		return choice
	}

	proposer := configured[0]
	if incumbent := e.Find(e.Incumbent()); slices.Contains(configured, incumbent) {
		proposer = incumbent
	}
	switch {
	case e.isAgreed(proposer, configured):
		choice.Machines = proposer.List
		choice.FailoverDelay = 0
		choice.StandIn = false
	case len(choice.Machines) == 0:
		choice.Machines = proposer.List
		if choice.Chosen != "" && !slices.Contains(proposer.List, choice.Chosen) {
			choice.Machines = append([]string{choice.Chosen}, proposer.List...)
		}
	}

	for _, c := range configured {
		choice.FailoverDelay = max(choice.FailoverDelay, c.FailoverDelay)
		if choice.Chosen != "" { // one outdated file must not move the live copy, or prevent the first choice
			isExcluded := func(name string) bool { return name != choice.Chosen && !slices.Contains(c.List, name) }
			choice.Machines = slices.DeleteFunc(slices.Clone(choice.Machines), isExcluded)
		}
	}
	return choice
}

// isAgreed reports whether all backends are connected, and none has another list than the proposer's. The
// chosen backend must itself have a list that excludes it.
func (e *Election) isAgreed(proposer *Candidate, configured []*Candidate) bool {
	if slices.ContainsFunc(e.Known, func(name string) bool { return e.Find(name) == nil }) {
		return false
	}
	if slices.ContainsFunc(configured, func(c *Candidate) bool { return !slices.Equal(c.List, proposer.List) }) {
		return false
	}
	if e.AwaitsData() { // no list can move a live copy that nobody has
		return true
	}
	if e.Choice.StandIn && !e.Choice.Lost { // a list that lacks it is from before the loss
		return slices.Contains(proposer.List, e.Choice.Chosen)
	}
	chosen := e.holder()
	if chosen == nil { // Known lacks it after its removal, but also after a rename of the site or a restore
		return e.Choice.Chosen == "" || e.hasLasted(e.Candidates[0].Since, e.returnTimeout())
	}
	return chosen == proposer || slices.Contains(proposer.List, chosen.Name)
}
