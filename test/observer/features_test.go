package observer

import "slices"

// A site is what an observer computes of a day's LeaseSets.
type site [len(features)]float64

// features are the names of what a site has. Flags, options and keys are not among them: they are
// the same, see TestHeader.
var features = [...]string{
	"leases", "leases, deviation", "gateways in the day", "gateways of the leases",
	"time between LeaseSets", "time between them, deviation", "within a minute of the last",
	"first to last end", "time to the last end", "time to the first end", "newest first",
	"gateway kept", "gateway back", "LeaseSets", "ends in step", "ties by tunnel ID",
}

// look computes the features. An observer who has all LeaseSets can do all this.
func look(day []leaseSet) site {
	var leases, apart, spread, last, first numbers
	var several, quick, sorted, fresh, kept, back, inStep, ties, rising float64
	seen, known := map[int]bool{}, map[int]bool{} // gateways and tunnels
	var before leaseSet
	for i, ls := range day {
		if len(ls.leases) == 0 {
			continue
		}
		gateways := map[int]bool{}
		inOrder := slices.IsSortedFunc(ls.leases, func(a, b lease) int { return b.end - a.end })
		earliest, latest := ls.leases[0].end, 0
		for _, l := range ls.leases {
			gateways[l.gateway] = true
			earliest, latest = min(earliest, l.end), max(latest, l.end)
			if i > 0 && !known[l.tunnel] {
				fresh++
				if slices.ContainsFunc(before.leases, func(old lease) bool { return old.gateway == l.gateway }) {
					kept++
				} else if seen[l.gateway] {
					back++
				}
			}
			known[l.tunnel] = true
		}
		for gateway := range gateways {
			seen[gateway] = true
		}
		for j, l := range ls.leases[1:] {
			if previous := ls.leases[j]; previous.end == l.end {
				if ties++; previous.tunnel < l.tunnel {
					rising++
				}
			}
			if (ls.leases[0].end-l.end)%tick == 0 {
				inStep += 1 / float64(len(ls.leases)-1)
			}
		}
		several += float64(len(gateways)) / float64(len(ls.leases))
		if inOrder {
			sorted++
		}
		leases.add(len(ls.leases))
		spread.add(latest - earliest)
		last.add(latest - ls.published)
		first.add(earliest - ls.published)
		if i > 0 {
			apart.add(ls.published - before.published)
			if ls.published-before.published < 60 {
				quick++
			}
		}
		before = ls
	}
	return site{
		leases.mean(), leases.deviation(), float64(len(seen)), several / leases.n,
		apart.mean(), apart.deviation(), quick / leases.n,
		spread.mean(), last.mean(), first.mean(), sorted / leases.n,
		kept / fresh, back / fresh, leases.n, inStep / leases.n, (rising + 1) / (ties + 2),
	}
}
