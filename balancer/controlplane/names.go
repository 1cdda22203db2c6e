package controlplane

import (
	"maps"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A stream's ID holds a 16-bit tag of its backend's name, so two backends with the same tag cannot serve one
// Destination. A machine's backends have the name of its balancer, and may serve any Destination.

// admissionTimeout is how long a name stays taken after its join, if the node has not connected by then.
const admissionTimeout = time.Hour

// admissions holds the machines and backends that this balancer has admitted recently.
type admissions struct {
	mu   sync.Mutex
	byID map[ledger.NodeID]time.Time
}

// claimTag is like checkTag, for a node that is joining. Its tag is taken from then on.
func (n *Node) claimTag(id pki.Identity) error {
	a := &n.admissions
	a.mu.Lock()
	defer a.mu.Unlock()
	state := n.store.State()
	maps.DeleteFunc(a.byID, func(other ledger.NodeID, at time.Time) bool {
		return time.Since(at) > admissionTimeout || n.nodes.removedAfter(state, other, at)
	})
	for other := range a.byID {
		if err := compareTags(nodeID(id), other); err != nil {
			return err
		}
	}
	if err := n.checkTag(id); err != nil {
		return err
	}

	if a.byID == nil {
		a.byID = map[ledger.NodeID]time.Time{}
	}
	a.byID[nodeID(id)] = time.Now()
	return nil
}

// checkTag refuses a backend, or the balancer of a machine, whose name has the tag of a listed one's.
func (n *Node) checkTag(id pki.Identity) error {
	members, _ := n.store.Members() // none once the store is closed
	for other := range n.nodes.entries(members) {
		if err := compareTags(nodeID(id), other); err != nil {
			return err
		}
	}
	return nil
}

func compareTags(id, other ledger.NodeID) error {
	areBackends := id.Role == ledger.RoleBackend && other.Role == ledger.RoleBackend
	switch {
	case other.Role == ledger.RoleFrontend:
	case areBackends && id.Destination != other.Destination:
	case id.Name != other.Name && affinity.Tag(id.Name) == affinity.Tag(other.Name):
		return status.Errorf(codes.AlreadyExists,
			"the name %s collides with %s, which is in the cluster: their streams could not be told apart; choose another name", id.Name, other.Name)
	}
	return nil
}
