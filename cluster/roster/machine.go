package roster

import (
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
)

// OfRole returns the nodes of one role.
func OfRole(list *nodepb.NodeList, role pki.Role) (nodes []*nodepb.Node) {
	for _, n := range list.GetNodes() {
		if n.GetRole() == string(role) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// Names returns the names of nodes.
func Names(nodes []*nodepb.Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.GetName())
	}
	return names
}

// MachineOf returns the name of the machine that a node runs on. A node named M or M.x belongs with
// balancer M, or with the longest such M if there are several. Any other node is a machine of its
// own.
func MachineOf(node string, balancers []string) string {
	for name := node; ; {
		if slices.Contains(balancers, name) {
			return name
		}
		dot := strings.LastIndexByte(name, '.')
		if dot < 0 {
			return node
		}
		name = name[:dot]
	}
}
