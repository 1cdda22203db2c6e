package election

import (
	"slices"

	"github.com/onelease/onelease/internal/cluster/datacount"
	"github.com/onelease/onelease/raftstate/ledger"
)

// The live copy is a directory, not a name. Once that directory is lost, only a backend that has the data takes its
// place without a command.

// mayLackData reports whether the live copy is lost, and c has not shown that it can take its place.
func (e *Election) mayLackData(c *Candidate) bool {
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

// withData completes the Choice that follows r: it ends a loss, and records how much data the live copy has.
func (e *Election) withData(c ledger.Choice, r Result) ledger.Choice {
	holder := e.holder()
	if c.Lost && r.Next != "" && !e.IsListed(c.Chosen) {
		c.Machines = []string{c.Chosen}
		c.StandIn = true
	}
	if r.Next != "" || r.Decision == Keep {
		c.Lost = false
	}

	if r.Decision != Keep || holder == nil || !c.Exclusive() || holder.DataDirectories == nil {
		return c
	}

	count := datacount.Decode(*holder.DataDirectories)
	if isHealthy := holder.Failed+holder.Busy == 0; !isHealthy { // a plugin that is down has not asked for its directory
		stored := datacount.Decode(c.DataDirectories)
		if stored.Covers(count) {
			return c
		}
		count = datacount.Max(count, stored)
	}
	c.DataDirectories = count.Encode()
	c.Counted = true
	return c
}
