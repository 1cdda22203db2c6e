package rolestatus

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/nodepb"
)

// dependsOn returns DestinationOverview.DependsOn, in a cluster that otherwise tolerates that many failures.
func (l nodeList) dependsOn(d *nodepb.Destination, tolerates int) []string {
	listed := d.GetOneAtATime()
	machines := l.machinesWith(func(n *nodepb.Node) bool {
		mayServe := len(listed) == 0 || slices.Contains(listed, n.GetName())
		canServe := works(n) || l.isPaused(n)
		return n.GetDestination() == d.GetName() && mayServe && canServe
	})
	switch {
	case l.retired[d.GetName()], len(machines) > max(tolerates, 1):
		return nil
	case len(machines) == 0:
		return listed
	}
	return machines
}

// Dependencies names the sites that tolerate fewer failures than the cluster, or none, as in "site main depends
// on west". It returns "" if there are no such sites.
func (o *Overview) Dependencies() string {
	sitesOf := map[string][]string{}
	for _, d := range o.Destinations {
		if machines := strings.Join(d.DependsOn, " or "); machines != "" {
			sitesOf[machines] = append(sitesOf[machines], cmp.Or(d.Site, d.Name))
		}
	}
	var clauses []string
	for _, machines := range slices.Sorted(maps.Keys(sitesOf)) {
		sites := sitesOf[machines]
		format := plural(len(sites), "site %s depends on %s", "sites %s depend on %s")
		clauses = append(clauses, fmt.Sprintf(format, strings.Join(sites, ", "), machines))
	}
	return strings.Join(clauses, "; ")
}
