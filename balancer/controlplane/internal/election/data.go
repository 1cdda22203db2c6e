package election

import (
	"slices"

	"github.com/onelease/onelease/raftstate/ledger"
)

// Only the backend that has a site's data serves it, and only a command changes that choice:
//
//	        a backend reports data             the others have stopped, and have none
//	shared ------------------------> unsettled ---------------------------------------> chosen
//	   ^                             (split, if several have some)                         |
//	   `--------------------- the services with data are removed, or unmanaged -----------'
//
// The live copy is a directory, not a name: the Choice and the directory record the same number. Once that directory is
// lost, or its backend cannot show it, the site waits until it is back, or a command replaces it.

// Placed returns the Choice with the candidates' reports of their data applied.
func (e *Election) Placed() ledger.Choice {
	c := e.Choice
	switch {
	case c.Group.IsActive():
		return c
	case c.Chosen == "":
		return e.settle(c)
	case c.Lost:
		return c
	}
	return e.followChosen(c)
}

// settle chooses the only backend that has data. It waits for all others, since a choice would hide theirs. Absent ones
// have confirmed no write while the cluster knew of no data, so they do not delay the choice for first files.
func (e *Election) settle(c ledger.Choice) ledger.Choice {
	holders := e.Holders()
	if len(holders) > 0 {
		c = c.WithData(true)
		c.Lost = false
	}
	isFresh := len(holders) == 1 && e.Find(holders[0]).IsFresh
	isAwaited := func(name string) bool { return !isFresh || e.Find(name) != nil }

	switch {
	case !c.HasData():
	case e.Find(e.Requested) != nil:
		c.Chosen = e.Requested
		c.Lost = false
	case c.Lost, slices.ContainsFunc(e.Unreported(), isAwaited):
	case len(holders) == 1:
		c.Chosen = holders[0]
	case len(holders) == 0:
		return withoutData(c)
	}
	return c
}

// followChosen records whether the chosen backend has data.
func (e *Election) followChosen(c ledger.Choice) ledger.Choice {
	chosen := e.Find(c.Chosen)
	switch {
	case chosen == nil:
		return c
	case chosen.IsMissing && c.HasData():
		c.Lost = true
		c.Missing = true
		return c
	case chosen.HasData:
		if c.Copy == 0 && chosen.Copy != nil {
			c.Copy = *chosen.Copy
		}
		return c.WithData(true)
	case !chosen.IsLive:
		return c
	case !c.HasData():
		return c.WithData(false)
	}

	// A snapshot may also have taken the services away, so only all backends together show that they were removed.
	// A backend that is about to return may still have them.
	isAbsent := func(name string) bool { return e.Find(name) == nil }
	if (!chosen.Shows(c) || e.MayReturn) && slices.ContainsFunc(e.Known, isAbsent) {
		return c
	}

	// Another backend would run a service that only the chosen one has given up, on an empty directory.
	for _, other := range e.Candidates {
		if slices.ContainsFunc(other.Services, func(name string) bool { return !slices.Contains(chosen.Services, name) }) {
			return c
		}
	}
	return withoutData(c)
}

// withoutData returns what remains of a Choice once its data is gone.
func withoutData(c ledger.Choice) ledger.Choice {
	if len(c.Machines) == 0 {
		return ledger.Choice{Revision: c.Revision, Group: c.Group}
	}
	return c.WithData(false)
}

// Holders returns the sorted names of the candidates that have data.
func (e *Election) Holders() (names []string) {
	for _, c := range e.Candidates {
		if c.HasData {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return names
}

// Unreported returns the sorted names of the backends that may have data without being Holders.
func (e *Election) Unreported() []string {
	names := slices.DeleteFunc(slices.Clone(e.Known), func(name string) bool { return e.Find(name) != nil })
	for _, c := range e.Candidates {
		if !c.HasData && c.Unexamined {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return names
}

// mayLackData reports whether c must not serve while the live copy is lost, or while there is none.
func (e *Election) mayLackData(c *Candidate) bool {
	if e.Choice.IsUnsettled() {
		return c.LacksData
	}
	return e.Choice.Lost && (c.Unexamined || c.LacksData)
}

// holder returns the Candidate that has the live copy, or nil.
func (e *Election) holder() *Candidate {
	c := e.Find(e.Choice.Chosen)
	if c == nil || e.mayLackData(c) {
		return nil
	}
	return c
}

// AwaitsData reports whether the live copy is lost, and a backend waits for its data.
func (e *Election) AwaitsData() bool {
	return e.Choice.Lost && slices.ContainsFunc(e.Candidates, func(c *Candidate) bool { return c.LacksData })
}

// endLoss completes the Choice that follows r, if that has replaced a lost live copy.
func (e *Election) endLoss(c ledger.Choice, r Result) ledger.Choice {
	if !c.Lost || c.Chosen == "" {
		return c
	}
	if r.Next != "" && !e.IsListed(c.Chosen) {
		c.Machines = []string{c.Chosen}
		c.StandIn = true
	}
	if r.Decision == ReplaceByCommand {
		c.Copy = 0
	}
	if r.Next != "" || r.Decision == Keep {
		c.Lost = false
		c.Missing = false
	}
	return c
}
