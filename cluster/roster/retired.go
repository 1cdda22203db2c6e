package roster

import (
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
)

// Retired returns the names of the Destinations whose keys the cluster only keeps. A machine of "onelease up" lists a
// backend for each site of its configuration, and a lost one stays listed. So a Destination without any is one that no
// configuration names. In a cluster of separate processes it is one whose backend has yet to join.
func Retired(list *nodepb.NodeList) map[string]bool {
	backends, frontends := OfRole(list, pki.Backend), OfRole(list, pki.Frontend)
	isMachine := func(b *nodepb.Node) bool {
		return slices.ContainsFunc(frontends, func(f *nodepb.Node) bool { return strings.HasPrefix(f.GetName(), b.GetName()+".") })
	}
	if !slices.ContainsFunc(backends, isMachine) {
		return nil
	}

	retired := map[string]bool{}
	for _, d := range list.GetDestinations() {
		retired[d.GetName()] = true
	}
	for _, b := range backends {
		delete(retired, b.GetDestination())
	}
	return retired
}
